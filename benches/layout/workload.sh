#!/usr/bin/env bash
# The work that main.py traces, in new network, mount and PID namespaces: workload.sh BINARY DIRECTORY
set -euo pipefail
[ $$ = 1 ] || { echo "workload.sh: not in a PID namespace of its own; hint: use run.sh" >&2 && exit 2; }
here=$(dirname "$(realpath "$0")")
unset "${!NOMAD_@}"
export STEAD_BINARY=$1 HOME=$2 NOMAD_ADDR=http://127.0.0.1:4646 no_proxy='*'
cd "$2"
cgroup=$(basename "$2")
trap '[ $? = 0 ] || { tail -n 30 agent.log; stop && end_tasks; } >&2' EXIT

stead() { "$STEAD_BINARY" "$@"; }
api() { curl -fsS -m 60 -H "X-Nomad-Token: ${NOMAD_TOKEN:-}" "$NOMAD_ADDR/v1/$1"; }
has() { [[ $(api "$1" 2>&1) == *"$2"* ]]; }
eventually() {
  for _ in {1..240}; do
    if "$@"; then return; fi
    sleep 0.5
  done
  echo "workload.sh: timed out: $*" >&2
  return 1
}
# The tracer reads the file when the next program starts.
phase() { echo "$1" >phase && sleep 0; }

start() { # CONFIG [PHASE]
  config=$1
  phase "${2:-START}"
  "$STEAD_BINARY" agent -config "$config" 2>>agent.log &
  agent=$!
  eventually has status/leader '"'
}
settle() { eventually has nodes '"ready"' && sleep 4; }
stop() { phase STOP && kill "$agent" && wait "$agent"; }
end_tasks() { stead agent -config "$config" -end-tasks 2>>agent.log; }
run_tasks() {
  phase TASKS
  stead job run -var "image=oci:$PWD/image:1" -var count=1 "$here/tasks.hcl"
  stead job run -var "image=oci:$PWD/image:1" -var count=3 "$here/tasks.hcl"
  api 'job/tasks/allocations?index=1&wait=1s&task_states=false'
}

exec >/dev/null
mount -t tmpfs tmpfs /run
bash "$here/../common/network.sh"
install -D /bin/busybox root/bin/busybox
install -D -m 644 <(echo here) root/srv/index.html
umoci init --layout image
umoci new --image image:1
tar -C root -cf root.tar .
umoci raw add-layer --image image:1 root.tar
umoci config --image image:1 --config.stopsignal=SIGKILL --config.cmd={/bin/busybox,httpd,-f,-h,/srv}

# An agent that is configured as for Nomad.
cat >nomad.json <<EOF
{
  "name": "layout", "data_dir": "$PWD/nomad", "bind_addr": "127.0.0.1",
  "ports": { "http": 4646 }, "advertise": { "http": "127.0.0.1", "rpc": "127.0.0.1" },
  "acl": { "enabled": false }, "server": { "enabled": true, "bootstrap_expect": 1 },
  "client": { "enabled": true, "cgroup_parent": "$cgroup" },
  "plugin": { "raw_exec": { "config": { "enabled": true } } }
}
EOF
start nomad.json
settle
run_tasks
stop
end_tasks

# An agent with the defaults: new, restarted, idle, and then in use.
cat >default.hcl <<EOF
data_dir = "$PWD/default"
server { enabled = true }
client {
  enabled       = true
  cgroup_parent = "$cgroup"
}
plugin "raw_exec" {
  config { enabled = true }
}
EOF
start default.hcl
NOMAD_TOKEN=$(stead acl token create -address "unix://$PWD/default/api.sock" -type management -t '{{.SecretID}}')
export NOMAD_TOKEN
settle
stop
start default.hcl
settle
# Long enough for a heartbeat and a sample of the usage history.
phase IDLE && sleep 20
run_tasks
sleep 15
phase APPS
bash "$here/../apps/deploy.sh" "oci:$PWD/image:1" 3
sleep 15
stead job stop -purge tasks
stop
# The start-up functions are known by now, so this adds only those that reattach.
start default.hcl APPS
settle
stop
end_tasks
