# shellcheck shell=bash
# Rules, middlewares, logs and instances behind a proxy.
. "$(dirname "$0")/lab.sh"

HTTP=10.0.1.1 BALANCER=10.0.2.1 TCP=10.0.3.1
front $HTTP http
front $BALANCER send-proxy-v2
front $TCP tcp
r=traefik.http.routers m=traefik.http.middlewares
service tags 7001 traefik.enable=true \
  "$m.https.redirectscheme.scheme=https" "$m.hsts.headers.stsseconds=60" \
  "$m.once.ratelimit.average=1" "$m.once.ratelimit.period=1h" "$m.once.ratelimit.burst=1" \
  "$r.a.rule=Host(\`pair.internal\`)" "$r.a.entrypoints=web" "$r.a.middlewares=https" \
  "$r.b.rule=Host(\`pair.internal\`)" "$r.b.entrypoints=websecure" "$r.b.middlewares=friends" \
  "$r.c.rule=Host(\`tunnel.internal\`)" "$r.c.entrypoints=web" "$r.c.middlewares=friends" \
  "$r.d.rule=Host(\`tunnel.internal\`)" "$r.d.entrypoints=websecure" \
  "$r.e.rule=Host(\`lan.internal\`) && ClientIP(\`10.0.0.0/8\`, \`$LAN\`)" \
  "$r.f.rule=Host(\`wan.internal\`) && !ClientIP(\`10.0.0.0/8\`, \`$LAN\`)" \
  "$r.g.rule=Host(\`ban.internal\`) && !ClientIP(\`$STRANGER\`)" \
  "$r.h.rule=Host(\`part.internal\`)" "$r.h.entrypoints=web" "$r.h.middlewares=https" \
  "$r.i.rule=Host(\`part.internal\`) && Path(\`/share\`)" "$r.i.entrypoints=websecure" \
  'ingress=hsts.internal public sticky middlewares=hsts' 'ingress=once.internal public middlewares=once' \
  'ingress=sso.internal middlewares=sso'
service asks 7002 'ingress=v1.internal proxy_protocol=1' 'ingress=v2.internal proxy_protocol' \
  'ingress=h2c.internal proxy_protocol scheme=h2c'
service asks-tls 7003 'ingress=tls.internal proxy_protocol scheme=https'
settings() {
  printf '%s\n' 'ingress {' "trusted_proxies = [\"$HTTP\"]" "proxy_protocol_from = [\"$BALANCER\"]" \
    "tcp_proxies = [\"$TCP\"]" "$@" '}'
}
start < <(settings)

for via in none $HTTP $BALANCER; do
  expect "$STRANGER https" get "$STRANGER" "$via" https://public.internal
  expect "auth $STRANGER https" get "$STRANGER" "$via" https://sso.internal -H "X-Forwarded-For: $LAN"
  expect '.*strict-transport-security.*' get "$STRANGER" "$via" https://hsts.internal -i
  expect '.*; Secure.*' get "$STRANGER" "$via" https://hsts.internal -i
  expect 200 code "$STRANGER" "$via" https://ui.internal/ui/login
  expect '.*location: https://ui.internal/.*' get "$STRANGER" "$via" https://login.internal -i -H 'Accept: text/html'
  expect 301 code "$STRANGER" "$via" http://public.internal -H 'X-Forwarded-Proto: https'
  # The router that only redirects must not serve in place of the restricted one.
  expect 403 code "$STRANGER" "$via" https://pair.internal
  expect 200 code "$FRIEND" "$via" https://pair.internal
  expect 404 code "$STRANGER" "$via" https://part.internal/admin
  expect 200 code "$LAN" "$via" https://lan.internal
  expect 404 code "$STRANGER" "$via" https://ban.internal
done
expect 403 code "$STRANGER" $HTTP https://tunnel.internal
expect 200 code "$STRANGER" $HTTP https://once.internal
expect 429 code "$STRANGER" $BALANCER https://once.internal
expect 200 code "$FRIEND" $HTTP https://once.internal

# Unknown clients
expect 'auth 0.0.0.0 https' get "$STRANGER" $TCP https://sso.internal -H "X-Forwarded-For: $LAN"
expect '0.0.0.0 https' get "$LAN" $TCP https://public.internal
expect 404 code "$STRANGER" $TCP https://lan.internal
expect 200 code "$STRANGER" $TCP https://wan.internal
expect 403 code "$STRANGER" $TCP https://ban.internal
expect 403 code "$LAN" none https://wan.internal -H "X-Forwarded-For: $FRIEND"
eventually prints "unknown@$TCP" stead ingress logs

# Each client gets its own connection to an instance that asks for the PROXY protocol.
for name in v1 v2 h2c tls; do
  expect "$LAN 443" get "$LAN" none https://$name.internal
  expect "$FRIEND 80" get "$FRIEND" $HTTP https://$name.internal
  expect "$STRANGER 8443" get "$STRANGER" $BALANCER https://$name.internal
  expect '0.0.0.0 443' get "$LAN" $TCP https://$name.internal
done
expect "$LAN 8022" get "$LAN" $BALANCER http://raw:2222
expect '2001:db8::1 443' get $HTTP none https://v1.internal -H 'X-Forwarded-For: 2001:db8::1'

# Sends a header byte by byte from the balancer's address, and then a request for the LAN's route.
after_header() {
  python3 - "$NODE" $BALANCER "$1" "$LAN" <<'END'
import socket, sys
node, source, header, lan = sys.argv[1:]
connection = socket.create_connection((node, 80), 30, (source, 0))
connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
try:
    for byte in header.encode().decode("unicode_escape").encode("latin1"):
        connection.send(bytes([byte]))
    forged = "" if lan in header else f"X-Forwarded-For: {lan}\r\n"
    connection.send(f"GET / HTTP/1.1\r\nHost: lan.internal\r\n{forged}\r\n".encode())
    print(connection.recv(12)[9:].decode() or "closed")
except ConnectionError:
    print("closed")
END
}
expect 200 after_header "PROXY TCP4 $LAN $NODE 1 80\r\n"
expect 404 after_header 'PROXY UNKNOWN\r\n'
expect 404 after_header '\r\n\r\n\0\r\nQUIT\n\x20\0\0\0'
expect closed after_header "PROXY TCP4 $LAN\r\n"
expect "(closed|400)" after_header "PROXY TCP4 $STRANGER $NODE 1 80\r\nPROXY TCP4 $LAN $NODE 1 80\r\n"
expect 200 after_header "PROXY TCP4 $HTTP $NODE 1 80\r\n"

# HTTPS that arrives at `web` is subject to the restrictions of both entry points.
for block in '"websecure" { private = true }' "\"websecure\" { address = \"$NODE:443\" }" \
  '"web" { middlewares = ["friends"] }' '"websecure" { middlewares = ["friends"] }'; do
  settings "entry_point $block" | reload
  eventually prints 403 code "$STRANGER" $HTTP https://public.internal
  if [[ $block == *friends* ]]; then client=$FRIEND; else client=$LAN; fi
  expect 200 code "$client" $HTTP https://public.internal
  settings | reload
  eventually prints 200 code "$STRANGER" $HTTP https://public.internal
done

echo 'ingress { proxy_protocol_from = ["0.0.0.0/0"] }' >everyone.hcl
expect '.*everyone.hcl:1.*could choose its own address.*' sh -c 'stead config validate everyone.hcl 2>&1'
finish
