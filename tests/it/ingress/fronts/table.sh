# shellcheck shell=bash
# Every kind of front, listed in the settings or not, with every kind of route.
. "$(dirname "$0")/lab.sh"

# The third byte of a front's address selects its setting.
# Columns: public route; private route for a stranger, for one with forged headers, and for the LAN; login without and
# with a token; allow-list for a stranger with forged headers, and for a friend; plain HTTP; private TCP route for a
# stranger and for the LAN. 000 is a closed connection. The first request is a browser's.
# Nothing distinguishes the unlisted TCP proxies 10.0.4.3 and 10.0.4.4 from clients on the LAN. The 400 is the app's.
table='none    direct             200 403 403 200 401 200 403 200 301 000 200
10.0.1.1       http               200 403 403 200 401 200 403 200 301 000 000
10.0.1.2       https              200 403 403 200 401 200 403 200 301 000 000
10.0.1.3       tcp                200 403 403 403 401 200 403 403 301 000 000
10.0.1.4       send-proxy         000 000 000 000 000 000 000 000 000 000 000
10.0.2.1       send-proxy         200 403 403 200 401 200 403 200 301 000 200
10.0.2.2       send-proxy-v2      200 403 403 200 401 200 403 200 301 000 200
10.0.2.3       send-proxy-v2-ssl  200 403 403 200 401 200 403 200 301 000 000
10.0.2.4       tcp                000 000 000 000 000 000 000 000 000 000 000
10.0.3.1       tcp                200 403 403 403 401 200 403 403 301 000 000
10.0.4.1       http               301 301 301 301 301 301 301 301 301 000 000
10.0.4.2       https              200 403 403 403 401 200 403 403 200 000 000
10.0.4.3       tcp                200 200 403 200 401 200 403 403 301 200 200
10.0.4.4       send-proxy-v2      000 000 000 000 000 000 000 000 000 400 400
127.0.4.1      https              200 403 403 403 401 200 403 403 200 000 000
192.0.2.1      https              200 403 403 403 401 200 403 403 200 000 000
192.0.2.2      tcp                200 403 403 403 401 200 403 403 301 000 000
192.0.2.3      send-proxy         000 000 000 000 000 000 000 000 000 000 000'

while read -r address kind _; do [ "$kind" = direct ] || front "$address" "$kind"; done <<<"$table"
start <<'END'
ingress {
  trusted_proxies     = ["10.0.1.0/24"]
  proxy_protocol_from = ["10.0.2.0/24"]
  tcp_proxies         = ["10.0.3.0/24"]
}
END

row() {
  {
    code "$STRANGER" "$1" https://public.internal -A Mozilla/5.0
    code "$STRANGER" "$1" https://private.internal
    code "$STRANGER" "$1" https://private.internal -H "X-Forwarded-For: $LAN" -H "X-Real-Ip: $LAN"
    code "$LAN" "$1" https://private.internal
    code "$STRANGER" "$1" https://login.internal
    code "$STRANGER" "$1" https://login.internal -H "X-Stead-Token: $(token)"
    code "$STRANGER" "$1" https://listed.internal -H "X-Forwarded-For: $FRIEND"
    code "$FRIEND" "$1" https://listed.internal
    code "$STRANGER" "$1" http://public.internal
    code "$STRANGER" "$1" http://raw:2222
    code "$LAN" "$1" http://raw:2222
  } | fold -w3 | xargs
}
expect 403 code "$STRANGER" 10.0.1.3 https://private.internal
while read -r address _ codes; do expect "$codes" row "$address"; done <<<"$table"

stead ingress status >status.txt
stead doctor -config "$WORK/agent.hcl" >doctor.txt
for warning in 'the clients of 10.0.1.3 are unknown' 'websecure: '{'10.0.1.3 is a trusted proxy but named no client',\
'127.0.4.1 forwards requests but is not','10.0.2.4 sent no valid PROXY header','10.0.4.4 sent a PROXY header'}; do
  for file in status.txt doctor.txt; do expect 1 grep -cF "$warning" $file; done
done

# A client within the trusted range, which cannot choose another address in it.
ip address add 10.0.1.50 dev lo
expect '10.0.1.50 https' get 10.0.1.50 10.0.1.1 https://private.internal
expect '10.0.1.50 https' get 10.0.1.50 10.0.1.1 https://private.internal -H 'X-Forwarded-For: 10.0.1.60'

# The distrust covers the other entry point and outlasts the agent. A reload ends it.
claim() { code 10.0.1.3 none http://private.internal -H "X-Forwarded-For: $LAN" -H 'X-Forwarded-Proto: https'; }
restart_agent KILL
eventually is_ready
expect 403 claim
kill -HUP "$(<"$WORK/agent.pid")"
eventually prints 200 claim
finish
