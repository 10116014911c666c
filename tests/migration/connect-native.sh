# shellcheck shell=bash source-path=SCRIPTDIR
# Consul's own proxy, which uses its library for native services, and Traefik run as native tasks beside a sidecar.
# programs: consul traefik
# agent: consul { builtin_api { enabled = true } }
# agent: plugin "raw_exec" { config { enabled = true } }
. "$(dirname "$0")/functions.sh"

# Usage: native NAMESPACE NAME COMMAND
native() {
  stead job run -detach - <<END
job "$2" {
  namespace = "$1"
  group "g" {
    network {
      port "tls" {}
    }
    service {
      name = "\${NOMAD_JOB_NAME}"
      port = "\${NOMAD_PORT_tls}"
      connect { native = true }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "env | grep ^CONSUL_ >$PWD/$1-$2.env; exec $3"]
      }
    }
  }
}
END
}
# Usage: as NAMESPACE-NAME PATH [CURL FLAGS]
as() (
  # shellcheck source=/dev/null
  . "./$1.env"
  curl -s --unix-socket "${CONSUL_HTTP_ADDR#unix://}" -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "http://localhost/v1/$2" "${@:3}"
)
get() { curl -fs --max-time 20 "127.0.0.1:$1" || echo failed; }
from_sidecar() { stead alloc exec -namespace apps -task t -job web wget -qO- 127.0.0.1:9000 || echo failed; }

stead namespace apply apps
echo from-api >index.html
busybox httpd -p 127.0.0.1:7000
native default api "consul connect proxy -service api -service-addr 127.0.0.1:7000 -listen \${NOMAD_ADDR_tls}"
native default client 'consul connect proxy -service client -upstream api:7001 -upstream web:7002'
native apps client 'consul connect proxy -service client -upstream api:7003'
catalog=--providers.consulcatalog
native default traefik "traefik --global.checknewversion=false --entrypoints.web.address=127.0.0.1:7004 $catalog.watch \
  $catalog.connectaware $catalog.exposedbydefault=false $catalog.endpoint.address=127.0.0.1:8500"
stead job run -detach - <<'END'
job "web" {
  namespace = "apps"
  group "g" {
    network { mode = "bridge" }
    service {
      name = "web"
      port = "80"
      tags = ["traefik.enable=true", "traefik.consulcatalog.connect=true", "traefik.http.routers.web.rule=Path(`/`)"]
      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "api"
              local_bind_port  = 9000
            }
          }
        }
      }
    }
    service {
      name = "inner"
      task = "inner"
      connect { native = true }
    }
    task "t" {
      driver = "docker"
      config {
        image = "bb:1"
        args  = ["sh", "-c", "echo from-web$CONSUL_HTTP_TOKEN >index.html; exec httpd -f -p 127.0.0.1:80"]
      }
    }
    task "inner" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["999"]
      }
    }
  }
}
END
all_connect() {
  eventually prints from-api get 7001
  eventually prints '^from-web$' get 7002
  eventually prints from-api get 7003
  eventually prints from-web get 7004
  eventually prints from-api from_sidecar
}
all_connect
prints 'api .*native' stead connect status

# A task gets only the certificate of its own service.
leaf=agent/connect/ca/leaf
prints 'PRIVATE KEY' as default-client $leaf/client
prints 'does not provide' as default-client $leaf/api
prints 'does not provide' as default-client agent/connect/authorize -d '{"Target": "api", "ClientCertURI": "spiffe://a"}'
prints 'Permission denied' curl -s 127.0.0.1:8500/v1/$leaf/api
in_inner() { stead alloc exec -namespace apps -task inner -job web sh -c "curl -s --unix-socket \${CONSUL_HTTP_ADDR#unix://} $1"; }
eventually prints /dc/ns-apps/svc/inner in_inner "localhost/v1/$leaf/inner?token=\$CONSUL_HTTP_TOKEN"
prints 'does not provide' in_inner "localhost/v1/$leaf/web?token=\$CONSUL_HTTP_TOKEN"
prints 'Permission denied' in_inner localhost/v1/catalog/nodes
prints '"Authorized":false' as default-api agent/connect/authorize \
  -d '{"Target": "api", "ClientCertURI": "spiffe://other.consul/ns/default/dc/dc1/svc/client"}'
exits 28 as default-api "$leaf/api?index=$(as default-api $leaf/api | jq .ModifyIndex)" --max-time 1

# Intentions distinguish services of one name by their namespace.
stead connect intention create -deny '*' '*'
for port in 7001 7002 7003 7004; do eventually prints failed get $port; done
eventually prints failed from_sidecar
stead connect intention create -allow client api
eventually prints from-api get 7001
same failed "$(get 7003)"
prints true as default-client 'connect/intentions/check?source=client&destination=api'
prints false as apps-client 'connect/intentions/check?source=client&destination=api'
stead connect intention delete '*' '*'

before=$(pgrep -x consul)
restart_agent KILL
all_connect
same "$before" "$(pgrep -x consul)"

token=$(sed -n 's/^CONSUL_HTTP_TOKEN=//p' default-api.env)
prints 'PRIVATE KEY' curl -s "127.0.0.1:8500/v1/$leaf/api?token=$token"
stead job stop -detach api
eventually prints 'Permission denied' curl -s "127.0.0.1:8500/v1/$leaf/api?token=$token"
