#!/usr/bin/env bash
# programs: traefik
# shellcheck source=tests/it/ingress/tls/common.sh
. "$(dirname "$0")/common.sh"

self_signed() { openssl req -x509 -nodes -subj /CN=nas -keyout "$1.key" -out "$1.pem" -newkey "${@:2}" 2>/dev/null; }
self_signed rsa rsa:2048
self_signed small rsa:1024
self_signed p521 ec -pkeyopt ec_paramgen_curve:P-521
# Name, Traefik's status, certificate, version, ciphers and curve.
servers='small13 200 small TLSv1.3 DEFAULT auto
small12 200 small TLSv1.2 DEFAULT auto
key13 200 p521 TLSv1.3 DEFAULT auto
key12 200 p521 TLSv1.2 DEFAULT auto
curve13 200 rsa TLSv1.3 DEFAULT secp521r1
curve12 200 rsa TLSv1.2 ECDHE secp521r1
cbc 200 rsa TLSv1.2 ECDHE-RSA-AES128-SHA auto
static 50. rsa TLSv1.2 AES256-SHA auto
printer 50. small TLSv1 AES128-SHA auto'
port=7000
echo 'server { listen 80; }' >servers.conf
while read -r name _ key version ciphers curve; do
  echo "server { listen $((++port)) ssl; ssl_certificate $key.pem; ssl_certificate_key $key.key; dav_methods PUT;
    ssl_protocols $version; ssl_ciphers $ciphers:@SECLEVEL=0; ssl_ecdh_curve $curve; }" >>servers.conf
  router "$name" "service=$name"
  echo "traefik.http.services.$name.loadbalancer.server.url=https://$NAS:$port"
done <<<"$servers" >tags
echo nas >index.html
serve <servers.conf
configure <<END
middleware "old" {
  forward_auth {
    address = "https://$NAS:7007/"
    tls { insecure_skip_verify = true }
  }
}
END
tagged ingress=plain.test
soon nas get https://plain.test/
has_openssl() { grep -c libssl "/proc/$(pgrep -x stead-ingress)/maps"; }
prints '^0$' has_openssl

mapfile -t tags <tags
tagged "${tags[@]}" 'ingress=auth.test middlewares=old' 'ingress=wrong.test scheme=https'
start_traefik --serverstransport.insecureskipverify=true
while read -r name theirs _; do
  soon nas get "https://$name.test/"
  soon "$theirs" code "https://$name.test:8443/"
  soon '^ready true' route "$name.test"
done <<<"$servers"
soon nas get https://auth.test/
# A static binary contains OpenSSL.
if grep -q 'libc\.so' "/proc/$(pgrep -x stead-ingress)/maps"; then prints '^[1-9]' has_openssl; fi

head -c 20M /dev/urandom >large
for version in --http1.1 --http2; do
  prints '20[14]' code $version -T large https://cbc.test/copy
  get $version https://cbc.test/copy | cmp - large
done

# The port accepts connections, but has no TLS. The status shows that before the first request too.
soon '^unavailable false .*TLS handshake failed' route wrong.test
soon 502 code https://wrong.test/
prints '^unavailable false .*TLS handshake failed' route wrong.test

# A health check reaches the server with TLS 1.0 too.
sed -i -e 's/"80"/"7009"/' -e '/^ *tags /c tags = ["ingress=checked.test scheme=https"]\
check {\ntype = "http"\nprotocol = "https"\npath = "/"\ntls_skip_verify = true\ninterval = "1s"\ntimeout = "9s"\n}' app.hcl
stead job run -detach app.hcl
soon nas get https://checked.test/
