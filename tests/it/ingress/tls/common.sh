# Sourced by the scenarios of this directory. The servers run on the other host of the lab's LAN.
# shellcheck shell=bash
set -e
trap 'echo "failed: $BASH_COMMAND"; stead ingress status' ERR
NAS=192.168.77.1

# Replaces the body of the `ingress` block with standard input.
write_config() {
  printf 'ingress {\ntraefik_tags = true\nacme { directory = "local" }\n%s\n}\n' "$(cat)" >"$WORK/scenario.hcl"
}
reload() { curl -sS --fail-with-body -X PUT "$STEAD_ADDR/v1/agent/reload"; }
configure() { write_config && reload; }

# Runs nginx with the `server` blocks on standard input.
serve() {
  cat >nginx.conf <<END
user root; pid nginx.pid; events {}
http { access_log off; root $PWD; client_body_temp_path body; client_max_body_size 0; $(cat) }
END
  on_lan nginx -p "$PWD" -c nginx.conf -e nginx.log
}

# Runs a job whose only service has the tags in the arguments, and the address of nginx's port 80.
tagged() {
  cat >app.hcl <<END
job "app" {
  group "g" {
    service {
      name     = "app"
      provider = "nomad"
      address  = "$NAS"
      port     = "80"
      tags     = $(jq -nc '$ARGS.positional' --args traefik.enable=true "$@")
    }
    task "t" {
      driver = "docker"
      config {
        image   = "bb:1"
        command = "sleep"
        args    = ["600"]
      }
    }
  }
}
END
  stead job run -detach app.hcl
}

# Prints the tags of a router for NAME.test: router NAME [OPTION…]
router() { printf "traefik.http.routers.$1.%s\n" "rule=Host(\`$1.test\`)" tls=true "${@:2}"; }

start_traefik() {
  traefik --global.checknewversion=false --global.sendanonymoususage=false \
    --providers.nomad.refreshinterval=1s --providers.nomad.endpoint.address="$STEAD_ADDR" \
    --entrypoints.websecure.address=127.0.0.1:8443 "$@" >traefik.log 2>&1 &
}

get() { curl -sk -m 60 --connect-to ::127.0.0.1: "$@"; }
code() { get -o /dev/null -w '%{http_code}' "$@"; }
route() {
  curl -s "$STEAD_ADDR/v1/ingress/status?name=$1" |
    jq -r '.Routes[0] | "\(.Status) \(.Backends[0].Healthy) \(.Explanation)"'
}

# Checks the output of a command against a regular expression.
prints() {
  local output
  output=$("${@:2}" 2>&1) || true
  [[ $output =~ $1 ]] || { echo "${*:2}: expected '$1', got '$output'"; return 1; }
}
soon() { eventually prints "$@"; }
