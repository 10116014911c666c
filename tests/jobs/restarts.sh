#!/usr/bin/env bash
# Each kind of restart stops the leader, the other tasks and the sidecars in this order.
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

config() {
  echo 'image = "bb:1"'
  echo "args = [\"sh\", \"-c\", \"cd /alloc/data; trap 'sleep $2; echo $1 >>ended; exit' TERM; $3; touch up-$1; sleep 999 & wait\"]"
}
task() { block "task \"$1\"" 'driver = "docker"' "$(block config "$(config "$1" "$2" true)")" "${3:-}"; }
deploy app docker "$(config t 2 'touch healthy; httpd -p 80')" $'leader = true\nkill_timeout = "25s"' "$(
  task worker 1 'kill_timeout = "25s"'
  task proxy 0 "$(block lifecycle 'hook = "prestart"' 'sidecar = true')"
  block restart 'delay = "1s"'
  block network 'mode = "bridge"' 'port "web" { to = 80 }'
  block service 'provider = "nomad"' 'port = "web"' \
    "$(block check 'type = "http"' 'path = "/healthy"' 'interval = "1s"' 'timeout = "9s"' 'check_restart { limit = 4 }')"
)"
id=$(alloc app .ID)
cd "$WORK/data/alloc/$id/alloc/data"

stops_in_order() {
  eventually ls up-{t,worker,proxy}
  rm -f up-* ended
  "$@"
  eventually ls up-{t,worker,proxy}
  shows '^t worker proxy$' xargs -a ended
}
stops_in_order stead alloc restart "$id"
stops_in_order stead job restart -yes -all-tasks app
stops_in_order rm healthy
