#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Checks that a fencing lease ends on time with systemd and cgroup v2, without
# the agent.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

# The lease of 20 seconds, and the resolution of the measurement.
limit_seconds=22

is_running() { pgrep -f "^sleep $1"; } # SECONDS
is_killed() { ! is_running 400000; }

start_project() { # NAME SECONDS SETTINGS
  install -D -m 644 /dev/stdin "/srv/$1/compose.yaml" <<END
$3
services:
  app: {image: "oci:/srv/image:web", stop_signal: SIGKILL, restart: always, command: [-c, exec sleep $2], volumes: [data:/data]}
volumes: {data: {}}
END
  stead compose -f "/srv/$1/compose.yaml" up </dev/null
}

check_outage() { # BEGIN END : verbs of systemctl
  local began
  ok "systemctl $1" systemctl "$1" stead
  began=$(uptime_seconds)
  until_ok "  the task is killed" is_killed
  ok "  within its lease" test $(($(uptime_seconds) - began)) -le $limit_seconds
  ok "  the other project keeps running" is_running 500000
  ok "systemctl $2" systemctl "$2" stead
  until_ok "  the task runs again" is_running 400000
}

ip link set lo up
ok "stead setup" /srv/stead setup -yes
ok "a project with automatic failover starts" start_project fenced 400000 $'x-stead-standby: true\nx-stead-failover: auto'
ok "another project starts" start_project other 500000 ''
still 30 "the lease is renewed" is_running 400000
check_outage freeze thaw
check_outage stop start
finish
