# shellcheck shell=bash
# An agent with ACLs, routes of every kind, and HAProxy as their app and as the proxies in front.
# All addresses belong to the test's own network namespace.

NODE=192.168.77.2 LAN=192.168.5.5 FRIEND=198.51.100.7 STRANGER=203.0.113.7
failures=0
for address in $LAN $FRIEND $STRANGER; do ip address add "$address" dev lo; done
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=front \
  -keyout front.pem.key -out front.pem 2>/dev/null

cat >haproxy.cfg <<'END'
global
  nbthread 1
  maxconn 200
defaults
  mode http
  timeout connect 30s
  timeout client 30s
  timeout server 30s
frontend app
  bind :7001
  http-request return status 401 content-type text/plain lf-string "auth %[req.fhdr(x-forwarded-for)] %[hdr(x-forwarded-proto)]" if { path /auth }
  http-request return content-type text/plain lf-string "%[hdr(x-real-ip)] %[hdr(x-forwarded-proto)]"
frontend app-with-proxy-protocol
  bind :7002 accept-proxy
  bind :7003 accept-proxy ssl crt front.pem
  http-request return content-type text/plain lf-string "%[src] %[dst_port]"
END

# Usage: listener FRONT BIND MODE SERVER
listener() {
  echo "listen $1-${2%% *}"
  printf '  %s\n' "bind $1:$2" "mode $3" "server node $4 source ${SOURCE:-$1}"
  if [ "$3" = http ]; then
    printf '  %s\n' 'option forwardfor' 'http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]'
  fi
}

# Usage: front ADDRESS KIND [TARGET]
# Adds a proxy with HTTP on port 8080 and HTTPS on 8443. In TCP mode, 8022 leads to the TCP route.
front() {
  local to=${3:-$NODE} tls='8443 ssl crt front.pem' again='ssl verify none sni req.hdr(host)'
  ip address replace "$1" dev lo
  case $2 in
    http) listener "$1" 8080 http "$to:80"; listener "$1" "$tls" http "$to:80" ;;
    https) listener "$1" 8080 http "$to:443 $again"; listener "$1" "$tls" http "$to:443 $again" ;;
    send-proxy-v2-ssl) listener "$1" 8080 tcp "$to:80 $2"; listener "$1" "$tls" tcp "$to:80 $2" ;;
    *) for ports in 8080:80 8443:443 8022:2222; do listener "$1" "${ports%:*}" tcp "$to:${ports#*:} ${2#tcp}"; done ;;
  esac >>haproxy.cfg
}

# Usage: get CLIENT FRONT URL [CURL OPTION…]
get() {
  local via=(--connect-to ":80:$2:8080" --connect-to ":443:$2:8443" --connect-to ":2222:$2:8022")
  [ "$2" != none ] || via=(--connect-to "::$NODE:")
  curl -sk -m 30 --interface "$1" "${via[@]}" "${@:3}"
}

code() { get "$@" -o /dev/null -w '%{http_code}'; }

# Usage: expect PATTERN COMMAND…
expect() {
  local got
  got=$("${@:2}")
  [[ $got =~ ^$1$ ]] && return
  echo "${*:2}: expected '$1', got '$got'"
  failures=$((failures + 1))
}

finish() { ((failures == 0)); }

# Usage: service NAME PORT TAG…
service() {
  printf 'service {\nname = "%s"\nprovider = "nomad"\naddress = "%s"\nport = "%s"\ntags = %s\n}\n' \
    "$1" $NODE "$2" "$(jq -nc '$ARGS.positional' --args "${@:3}")" >>services.hcl
}

# Replaces the additional settings with standard input.
reload() {
  cat >"$WORK/scenario.hcl"
  kill -HUP "$(<"$WORK/agent.pid")"
}

# Starts everything, with additional settings from standard input.
start() {
  cat >"$WORK/scenario.hcl"
  sed -i 's/acl { enabled = false }/acl { enabled = true }/' "$WORK/agent.hcl"
  cat >>"$WORK/agent.hcl" <<END
plugin "raw_exec" {
  config { enabled = true }
}
ingress {
  acme { directory = "local" }
  traefik_tags = true
  access_log   = true
  ui_host      = "ui.internal"
  entry_point "raw" {
    address  = ":2222"
    protocol = "tcp"
  }
  middleware "sso" {
    forward_auth { address = "http://127.0.0.1:7001/auth" }
  }
  middleware "friends" {
    ip_allow_list { source_range = ["$FRIEND"] }
  }
}
END
  restart_agent TERM
  haproxy -D -f haproxy.cfg || exit
  service app 7001 'ingress=public.internal public' 'ingress=private.internal private' 'ingress=login.internal login' \
    'ingress=listed.internal middlewares=friends'
  service raw 7002 traefik.enable=true ingress.private 'traefik.tcp.routers.raw.rule=HostSNI("*")' \
    traefik.tcp.routers.raw.entrypoints=raw traefik.tcp.services.raw.loadbalancer.proxyProtocol.version=1
  cat >app.hcl <<END
job "app" {
  group "app" {
    $(<services.hcl)
    task "idle" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
    }
  }
}
END
  stead job run -detach app.hcl >&2 || exit
  eventually is_ready
}

is_ready() { stead ingress status -json | jq -e '.Routes | length > 1 and all(.Status == "ready")' >/dev/null; }
token() { cat "$WORK/data/server/management.token"; }
stead() {
  [ "$1" != agent ] || exec stead "$@"
  STEAD_TOKEN=$(token) command stead "$@"
}
