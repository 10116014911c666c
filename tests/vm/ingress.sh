#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Checks the ingress proxy under the shipped systemd unit.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

proxies() { pgrep -x stead-ingress; }
serves() { curl -sf -m 20 -H 'Host: app.internal' http://127.0.0.1/ | grep "served inside the machine"; }
is_only() { [ "$(proxies)" = "$1" ]; } # PID
is_replaced() { [ "$(proxies | wc -l)" = 1 ] && not is_only "$1"; } # PID
has_scope() { grep "stead-ingress-$1.scope" "/proc/$1/cgroup"; } # PID
has_no_scope() { ! systemctl list-units --all --no-legend | grep stead-ingress; }
is_ready() { stead ingress status | grep ready; }
load() {
  until [ -e /run/enough ]; do serves >/dev/null || echo "a request failed"; done
}

say "the ingress under systemd"
ip link set lo up
cat >/srv/app.hcl <<'JOB'
job "app" {
  group "web" {
    network {
      mode = "bridge"
      port "http" { to = 80 }
    }
    service {
      name     = "app"
      provider = "nomad"
      port     = "http"
      tags     = ["ingress=app.internal entrypoints=web"]
    }
    task "httpd" {
      driver = "container"
      config {
        image   = "oci:/srv/image:web"
        command = "-c"
        args    = ["exec /bin/busybox httpd -f -p 80 -h /www"]
      }
    }
  }
}
JOB
ok "stead setup" /srv/stead setup -yes
ok "no proxy runs without a route" not proxies
ok "stead job run" stead job run -detach /srv/app.hcl
until_ok "the route is served" serves
first=$(proxies)
until_ok "the proxy has its own scope" has_scope "$first"
ok "the proxy does not inherit the agent's OOM score adjustment" grep -x 0 "/proc/$first/oom_score_adj"

load >/run/failures &
ok "systemd restarts the agent" systemctl restart stead
until_ok "the agent reports the route" is_ready
ok "the agent has adopted the proxy" is_only "$first"
ok "systemd stops the agent" systemctl stop stead
ok "the route is served without an agent" serves
cp /usr/local/bin/stead /usr/local/bin/stead.new
mv /usr/local/bin/stead.new /usr/local/bin/stead
ok "systemd starts another binary" systemctl start stead
until_ok "a new proxy has replaced the old one" is_replaced "$first"
touch /run/enough
wait
ok "no request failed" not grep . /run/failures

second=$(proxies)
kill -STOP "$second"
ok "the agent restarts while the proxy is stalled" systemctl restart --no-block stead
until_ok "its first call times out" sh -c 'journalctl -u stead | grep "previous agent does not respond"'
kill -CONT "$second"
until_ok "the agent reports the route again" is_ready
ok "the agent has adopted the slow proxy" is_only "$second"

kill -KILL "$second"
until_ok "the agent restarts a killed proxy" is_replaced "$second"
ok "the route is served again" serves
ok "stead setup -remove" /srv/stead setup -remove -yes
until_ok "no proxy is left" not proxies
until_ok "no scope is left" has_no_scope
finish
