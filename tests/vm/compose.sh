#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots, twice on the same disk. Checks the parts of a Compose project that depend on
# the kernel, on cgroup v2 or on a real reboot.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

compose() { stead compose -f /srv/demo/compose.yaml "$@" </dev/null; }
inside() { compose exec -T "$1" busybox "${@:2}"; }                 # SERVICE COMMAND…
matches() { "${@:2}" 2>&1 | tee /run/printed; grep -qE -- "$1" /run/printed; } # PATTERN COMMAND…
is_in_state() { matches "^$2$" compose ps --all --format '{{.State}}' "$1"; }  # SERVICE STATE
fetch() { inside "$1" timeout 10 busybox wget -qO- "http://$2/"; }  # SERVICE HOST
web_address() { inside app nslookup -type=a web. | awk '/^Name:/ { getline; print $2 }' | grep .; }
has_kept_address() { web_address | diff /srv/address -; }

write_project() {
  install -D -m 644 /dev/stdin /srv/demo/compose.yaml <<'END'
x-base: &base {image: "oci:/srv/image:web", stop_signal: SIGKILL, restart: unless-stopped}
services:
  web: {<<: *base, command: [-c, exec httpd -f -h /www], ports: ["8080:80"], environment: ["VERSION=${VERSION:-1}"]}
  app:
    <<: *base
    command: [-c, exec sleep 400000]
    mem_limit: 64m
    mem_reservation: 48m
    memswap_limit: 96m
    device_cgroup_rules: ["c 188:* rmw"]
    blkio_config: {weight: 1000, device_write_bps: [{path: /dev/vda, rate: 50mb}]}
  other: {<<: *base, command: [-c, exec httpd -f -h /www], networks: [apart]}
networks: {apart: {}}
END
}

check_cgroup() {
  local cgroup
  cgroup=$(cgroup_of "$(pid_of '^sleep 400000')")
  ok "mem_reservation protects memory" matches '^50331648$' cat "$cgroup/memory.low"
  ok "memswap_limit sets the swap" matches '^33554432$' cat "$cgroup/memory.swap.max"
  ok "blkio_config sets the rate" matches wbps=52428800 cat "$cgroup/io.max"
  ok "blkio_config sets the weight" matches 'default 10000' cat "$cgroup/io.weight"
  ok "device_cgroup_rules allow a device" matches 'No such device' inside app sh -c 'mknod /dev/a c 188 250; cat /dev/a'
  ok "they allow no other" matches 'not permitted' inside app sh -c 'mknod /dev/b c 189 250; cat /dev/b'
  ok "stats has the memory and its limit" matches '[1-9].*B / 64MiB' compose stats --no-stream --format '{{.MemUsage}}' app
  ok "top lists the process" matches 'sleep 400000' compose top app
  ok "pause" compose pause app
  ok "  the cgroup is frozen" grep 'frozen 1' "$cgroup/cgroup.events"
  ok "unpause" compose unpause app
  ok "  the cgroup runs" grep 'frozen 0' "$cgroup/cgroup.events"
}

check_network() {
  until_ok "a service reaches its neighbour by name" fetch app web
  ok "the published port works" curl -sSf -m 10 http://127.0.0.1:8080/
  until_ok "a service of another network reaches itself" fetch other other
  local address
  address=$(web_address)
  ok "the neighbour answers at its address" fetch app "$address"
  ok "  but not to the other network" not fetch other "$address"
}

first_boot() {
  say "first boot"
  write_project
  ok "stead setup" /srv/stead setup -yes
  ok "the project starts" compose up
  check_cgroup
  ok "names resolve at 127.0.0.11" matches 'Server:.*127\.0\.0\.11' inside app nslookup -type=a web.
  ok "ping works" inside app ping -c 1 web
  web_address >/srv/address
  VERSION=2 ok "an update replaces a service" compose up
  ok "  its new version runs" matches VERSION=2 inside web env
  ok "  at its first address" has_kept_address
  check_network
  for service in app other; do ok "$service writes a file outside its volumes" inside $service sh -c 'echo kept >/file'; done
  ok "one service is stopped" compose stop other
  ok "another is paused" compose pause app
}

second_boot() {
  say "second boot"
  until_ok "the paused container runs, with its file" matches '^kept$' inside app cat /file
  until_ok "its neighbour runs" fetch app web
  ok "the stopped container stays stopped" is_in_state other exited
  ok "it starts" compose start other
  ok "  with its file" matches '^kept$' inside other cat /file
  check_network
  ok "down" compose down
  ok "no process is left" not pgrep -f '^(sleep 400000|httpd)'
}

ip link set lo up
if [ -d /srv/demo ]; then second_boot; else first_boot; fi
finish
