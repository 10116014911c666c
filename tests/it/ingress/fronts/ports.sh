# shellcheck shell=bash
# Who reaches a protected port: the cluster's own programs do, and the LAN only where it is published.
# programs: traefik
# agent: ingress { traefik_tags = true }
. "$(dirname "$0")/lab.sh"
unset -f stead

# Usage: run JOB NETWORK SERVICE [META]
run() {
  cat >"$1.hcl" <<END
job "$1" {
  meta { ${4:-} }
  group "g" {
    network {
      mode = "bridge"
      $(printf %b "$2")
    }
    service {
      name = "$1"
      $(printf %b "$3")
    }
    task "t" {
      driver = "docker"
      config {
        image   = "bb:1"
        command = "sh"
        args    = ["-c", "echo served 1 >/local/metrics; exec httpd -f -p 80 -h /local"]
      }
    }
  }
}
END
  stead job run -detach "$1.hcl" >&2 || exit
}
address() { curl -s "$STEAD_ADDR/v1/service/$1" | jq -er '.[0] | select(.) | "\(.Address):\(.Port)"'; }
from_lan() { on_lan curl -s -m "${2:-30}" "$1/metrics"; }
from_task() { stead alloc exec -task t -job client timeout 2 wget -qO- "http://$1/metrics" 2>/dev/null; }
expect_closed() {
  eventually address "$1"
  eventually prints served curl -s "$(address "$1")/metrics"
  expect '' from_lan "$(address "$1")" 1
}

tags() { echo "tags = $(jq -nc '$ARGS.positional' --args traefik.enable=true "$@")"; }

port='port "http" { to = 80 }' own='provider = "nomad"\nport = "http"\n' r=traefik.http.routers
run app "$port" "$own$(tags ingress.private "$r.app.rule=Host(\`app.internal\`)" \
  "$r.other.rule=Host(\`other.internal\`)" $r.other.service=sick $r.app.service=app)"
expect_closed app

traefik --entrypoints.web.address=:8090 --providers.nomad.endpoint.address="$STEAD_ADDR" \
  --global.checknewversion=false >traefik.log 2>&1 &
eventually prints served on_lan curl -s -H 'Host: app.internal' "$NODE:8090/metrics"
echo "scrape_configs: [{job_name: app, scrape_interval: 1s, static_configs: [{targets: ['$(address app)']}]}]" >prometheus.yml
prometheus --config.file=prometheus.yml --storage.tsdb.path=tsdb --web.listen-address=127.0.0.1:9090 >prometheus.log 2>&1 &
eventually prints '"served"' curl -s '127.0.0.1:9090/api/v1/query?query=served'

run meshed "$port" 'port = "80"\ntags = ["ingress=meshed.internal private"]\nconnect {\nsidecar_service {}\n}'
run client '' 'port = "80"\nconnect {\nsidecar_service {\nproxy {\nupstreams {
  destination_name = "meshed"\nlocal_bind_port = 81\n}\n}\n}\n}'
eventually prints served from_task 127.0.0.1:81
eventually prints served from_task "$(address app)"

# The guide's remedy against other tasks
run apart '' 'provider = "nomad"\nport = "80"\naddress_mode = "alloc"\ntags = ["ingress=apart.internal private"]' \
  'stead_isolation = "true"'
eventually prints served get "$LAN" none https://apart.internal/metrics
expect '' from_task "$(address apart)"

# Only the router of `app` restricts this service, which is never healthy.
run sick "$port" "$own$(tags traefik.http.services.sick.loadbalancer.passhostheader=true)"'
  check {\ntype = "http"\npath = "/missing"\ninterval = "1s"\ntimeout = "1s"\n}'
expect_closed sick

cat >compose.yaml <<'END'
services:
  web:
    image: bb:1
    command: sh -c 'mkdir /www; echo served >/www/metrics; exec httpd -f -p 80 -h /www'
    ports: ["8100:80", "8200-8201:80"]
    labels:
      traefik.http.routers.web.rule: Host(`web.internal`) && ClientIP(`192.0.2.1`)
END
compose up -d >&2 || exit
eventually prints served from_lan "$NODE:8100"
expect served from_lan "$NODE:$(compose ps | grep -oE '820[01]->' | head -c4)" 5

# The first filter of the next agent has the port, although the previous one is gone.
closed=$(address app)
kill -STOP "$(<"$WORK/agent.pid")"
nft flush ruleset
stdbuf -oL nft monitor >changes.txt &
is_monitored() { nft 'add table probe; delete table probe' && grep -q probe changes.txt; }
eventually is_monitored
restart_agent KILL
eventually grep -q "protected.*${closed#*:}" changes.txt
expect ".*${closed#*:}.*" awk '/add set .* protected/ { seen = 1 } seen && /new generation/ { exit } /element .* protected/' changes.txt
expect_closed app
finish
