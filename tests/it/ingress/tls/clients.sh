#!/usr/bin/env bash
# programs: traefik
# shellcheck source=tests/it/ingress/tls/common.sh
. "$(dirname "$0")/common.sh"

new() { openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout "$1.key" -out "$1.pem" -subj "${@:2}" 2>/dev/null; }
issue() {
  new "$1" "/CN=$1/O=My Home/OU=a/C=DE/DC=lan" -CA "$2.pem" -CAkey "$2.key" -addext basicConstraints=CA:FALSE \
    -addext "extendedKeyUsage=${3:-clientAuth}" -addext "subjectAltName=IP:10.0.0.1,email:$1@example.com,DNS:$1.lan"
  cat "$1.key" "$1.pem" >"$1"
}
new family /CN=family
new other /CN=other
issue alice family
issue bob family
issue server family serverAuth
issue guest other
echo extendedKeyUsage=clientAuth >usage
issue_plain() {
  openssl req -new -nodes -newkey rsa:2048 -keyout "$1.key" -subj "/CN=$1" -out request 2>/dev/null
  openssl x509 -req -in request -CA "$2.pem" -CAkey "$2.key" -days "${@:3}" | cat - "$1.key" >"$1"
}
new namesake /CN=family
# Before OpenSSL 3.2, a certificate without extensions has X.509 version 1.
issue_plain old family 9
issue_plain plain family 9 -extfile usage
issue_plain expired family 0 -extfile usage
issue_plain forged namesake 9 -extfile usage
cp family.pem ca.pem
printf '[ca]\ndefault_ca=own\n[own]\ndatabase=revoked\ncrlnumber=number\ndefault_md=sha256\ndefault_crl_days=9\n' >ca.cnf
touch revoked
echo 01 >number
authority() { openssl ca -config ca.cnf -cert family.pem -keyfile family.key "$@"; }
authority -gencrl -out crl.pem

serve <<'END'
server { listen 80; return 200 "served $http_x_forwarded_tls_client_cert_info $http_x_forwarded_tls_client_cert\n"; }
END
cat >settings <<END
http3           = true
trusted_proxies = ["127.0.0.2"]
tls_options "family" {
  client_ca_files  = ["$PWD/ca.pem"]
  client_crl_files = ["$PWD/crl.pem"]
}
tls_options "guests" {
  client_ca_files = ["$PWD/other.pem"]
  client_auth     = "optional"
}
tls_options "modern" { min_version = "1.3" }
END
configure <settings
mapfile -t tags < <(
  router app tls.options=family@file middlewares=pass
  router modern tls.options=modern
  router typo tls.options=famly
  printf 'traefik.http.middlewares.pass.passtlsclientcert.%s=true\n' pem info.{notafter,notbefore,sans,serialnumber} \
    info.subject.{commonname,country,organization,organizationalunit,domaincomponent} info.issuer.commonname
)
tagged "${tags[@]}" 'ingress=open.test,mixed.test public' 'ingress=mixed.test/admin client_cert=family' \
  'ingress=guests.test client_cert=guests middlewares=pass' \
  "traefik.tcp.routers.db.rule=HostSNI(\`db.test\`)" traefik.tcp.routers.db.tls.options=family@file
echo '{"tls":{"options":{"family":{"clientAuth":{"caFiles":["family.pem"],"clientAuthType":"RequireAndVerifyClientCert"}}}}}' >file.yml
start_traefik --providers.file.filename=file.yml

for host in app.test app.test:8443 db.test db.test:8443 open.test mixed.test/admin modern.test; do
  soon served get --http1.1 -E alice https://$host/
done
diff <(get -E alice https://app.test/) <(get -E alice https://app.test:8443/)
for version in 1.2 1.3; do
  prints CN%3Dalice get --tls-max $version -E alice https://app.test/
  prints '403.*is required' get --tls-max $version https://app.test/
  prints '403.*another CA' get --tls-max $version -E guest https://app.test/
  prints '403.*not valid' get --tls-max $version -E server https://app.test/
  prints CN%3Dplain get --tls-max $version -E plain https://app.test/
  if prints 'Version: 1' openssl x509 -in old -noout -text; then
    prints '403.*version 1; hint' get --tls-max $version -E old https://app.test/
    prints 000 code --tls-max $version -E old https://db.test/
  fi
  soon '403.*has expired' get --tls-max $version -E expired https://app.test/
  prints 403 code --tls-max $version -E forged https://app.test/
  prints 000 code --tls-max $version https://db.test/
  prints 000 code --tls-max $version -E guest https://db.test/
done
prints 000 code --tls-max 1.2 https://modern.test/
prints 421 code --tls-max 1.2 -H 'Host: modern.test' https://open.test/
soon 503 code -E alice https://typo.test/
prints 200 code https://mixed.test/
prints 403 code https://mixed.test/admin
soon CN%3Dguest get -E guest https://guests.test/
prints 403 code -E alice https://guests.test/
prints '^served *$' get --interface 127.0.0.2 -H 'X-Forwarded-Tls-Client-Cert: alice' https://guests.test/

# Another name's connection, a trusted proxy's word and HTTP/3 do not replace the certificate.
prints 421 code -H 'Host: app.test' https://open.test/
prints 421 code -H 'Host: app.test' -E guest https://guests.test/
prints '30[18]' code http://app.test/
prints 403 code --interface 127.0.0.2 -H 'X-Forwarded-Proto: https' -H 'X-Forwarded-For: 10.0.0.9' http://app.test/
prints h3 get -o /dev/null -w '%header{alt-svc}' https://open.test/
prints '^(clear)?$' get -o /dev/null -w '%header{alt-svc}' https://mixed.test/

# A session of another name is not resumed.
connect() { openssl s_client -connect 127.0.0.1:443 -ign_eof -servername "$@" 2>/dev/null; }
once() { printf 'GET / HTTP/1.0\r\nHost: %s\r\n\r\n' "$1" | connect "$@"; }
prints served once open.test -sess_out session
prints Reused once open.test -sess_in session
prints 'New, .*403' once app.test -sess_in session

# A revocation ends the open connections of that client only.
request() { printf 'GET / HTTP/1.1\r\nHost: app.test\r\n\r\n'; }
for host in app.test db.test; do
  { request | connect $host -cert bob || true; echo ended; } >$host.log &
  soon served cat $host.log
done
mkfifo requests
connect app.test -cert alice <requests >>responses &
exec 3>requests
again() { request >&3 && cat responses; }
soon CN%3Dalice again
authority -revoke bob.pem
authority -revoke plain
authority -gencrl -out crl.pem
reload
soon 'ended$' cat app.test.log
soon 'ended$' cat db.test.log
: >responses
soon CN%3Dalice again
soon 'is revoked' get -E plain https://app.test/
prints 200 code -E alice https://app.test/

cp other.pem ca.pem
reload
soon 403 code -E alice https://app.test/
prints 200 code -E guest https://app.test/
echo text >ca.pem
prints 'ca.pem is not a PEM certificate' reload
rm ca.pem
validate() { stead config validate "$WORK/scenario.hcl" || echo refused; }
prints 'failed to read .*ca.pem.*refused' validate
prints 'failed to read .*ca.pem' reload
soon 503 code -E guest https://app.test/
prints 000 code -E guest https://db.test/
soon '^failed .*ca.pem' route app.test

configure <<END
ui_host = "ui.test"
tls_options "default" { client_ca_files = ["$PWD/family.pem"] }
END
soon 403 code https://open.test/
soon '403.*is required' get https://ui.test/
prints 200 code -E alice https://open.test/
