#!/usr/bin/env bash
# shellcheck source=tests/it/ingress/tls/common.sh
. "$(dirname "$0")/common.sh"

names() { printf '127.0.0.1 localhost host\n%s nas.lan\n%s moving.lan\n' "$NAS" "$1" >hosts; }
names "$NAS"
mount --bind hosts /etc/hosts
new_key=(openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256)
"${new_key[@]}" -subj /CN=ca -keyout ca.key -out ca.pem
"${new_key[@]}" -subj /CN=nas -keyout nas.key -out nas.pem -CA ca.pem -CAkey ca.key \
  -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:nas.lan
mount --bind ca.pem /etc/ssl/certs/ca-certificates.crt
serve <<'END'
server {
  listen 80; listen 8080; listen 443 ssl; ssl_certificate nas.pem; ssl_certificate_key nas.key;
  return 200 "host=$http_host sni=$ssl_server_name $request_uri";
}
END
on_lan openssl s_server -quiet -www -accept 8443 -cert nas.pem -key nas.key -Verify 1 2>/dev/null &
echo local >index.html
busybox httpd -p 8080

# Prints a block: service NAME URL TAG_SUFFIX [SETTING]
service() { printf 'service "%s" {\nurl = "%s"\ntags = ["ingress=%s.test%s"]\n%s\n}\n' "$1" "$2" "$1" "$3" "${4:-}"; }
configure <<END
$(service nas https://nas.lan '')
$(service router "http://$NAS" '/admin strip' 'pass_host_header = false')
$(service verified https://nas.lan '' 'tls_verify = true')
$(service impostor https://moving.lan '' 'tls_verify = true')
$(service mutual https://nas.lan:8443 '')
$(service local http://localhost:8080 '')
$(service loop http://localhost '')
$(service off "http://$NAS:81" '')
$(service unknown http://unknown.lan '')
$(service listed http://nas.lan ' middlewares=office')
middleware "office" {
  ip_allow_list { source_range = ["192.0.2.0/24"] }
}
entry_point "raw" {
  address  = ":2222"
  protocol = "tcp"
}
service "raw" {
  url  = "tcp://nas.lan:80"
  tags = ["traefik.enable=true", "traefik.tcp.routers.raw.rule=HostSNI(\`*\`)", "traefik.tcp.routers.raw.entrypoints=raw"]
}
END
soon 'host=nas.test sni=nas.lan /' get https://nas.test/
soon "host=$NAS sni= /x" get https://router.test/admin/x
soon sni=nas.lan get https://verified.test/
soon host=raw.test get http://raw.test:2222/
soon local get https://local.test/
soon 403 code https://listed.test/
soon 502 code https://impostor.test/
soon '^ready true' route nas.test
soon '^unavailable false .*certificate is not valid' route impostor.test
soon '^unavailable false .*the ingress itself' route loop.test
soon '^unavailable false .*failed to resolve unknown.lan' route unknown.test
soon '^unavailable false .*connection refused' route off.test
soon '^unavailable false .*TLS handshake failed' route mutual.test
on_lan busybox httpd -p 81
soon '^ready true' route off.test

url() { router "$1" "service=$1" && echo "traefik.http.services.$1.loadbalancer.server.url=$2"; }
mapfile -t tags < <(
  router file service=nas@file
  router borrowed service=local@file
  url moving http://moving.lan:8080
  url loopback http://127.0.0.1:8080
  url named http://localhost:8080
  url node http://192.168.77.2:8080
)
prints 'belongs to a .service' tagged "${tags[@]}" ingress=nas.test/taken
soon 'host=file.test sni=nas.lan' get https://file.test/
prints 'sni=nas.lan /taken' get https://nas.test/taken
soon host=moving.test get https://moving.test/
names 127.0.0.1
for name in borrowed loopback named node moving; do
  soon '^unavailable false .*may not lead to' route $name.test
  soon 503 code https://$name.test/
done
stead ingress status

service nas https://nas.lan ' privat' | write_config
prints 'scenario.hcl:6.*unknown option' reload
prints host=nas.test get https://nas.test/
