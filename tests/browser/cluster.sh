#!/usr/bin/env bash
# Runs one agent with ACLs in its own network, mount, PID and UTS namespaces. Needs root. All state is in DIR.
#
#   cluster.sh up DIR BINARY         Starts the agent, and writes a management token to DIR/token.
#   cluster.sh exec DIR COMMAND…     Runs a command in the agent's network, with NOMAD_ADDR, NOMAD_TOKEN and `stead` set up.
#   cluster.sh root DIR ARGUMENT…    Runs `stead` as root on the agent's host.
#   cluster.sh stop DIR              Stops the agent. Its tasks keep running.
#   cluster.sh start DIR [BINARY]    Starts the agent again, optionally with another binary.
#   cluster.sh down DIR              Kills the agent and its tasks, and removes DIR.
#
# The network has a LAN address and a public address, but no link to the real host.
# shellcheck disable=SC2016 # Quoted scripts are expanded by the shell in the namespaces.
set -euo pipefail
[ $# -ge 2 ] || { sed -n '2,9s/^# \?//p' "$0" >&2; exit 2; }
here=$(dirname "$(realpath "$0")")
action=$1 dir=$(realpath -m "$2")
shift 2
cgroup=stead-browser-$(cksum <<<"$dir" | cut -d' ' -f1)
# shellcheck source-path=SCRIPTDIR source=support/namespaces.sh
. "$here/support/namespaces.sh"

inside() { nsenter --target "$(init_pid)" --net --mount --pid --uts env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "$@"; }
as_root() { inside "$dir/bin/stead" "$@"; }
node_is_ready() { as_root node status -quiet -filter 'Status == "ready"' | grep .; }
agent_has_exited() { ! inside sh -c 'kill -0 "$(cat /run/agent.pid)"'; }

# Runs as PID 1. Private directories hide the real host's agent, resolvers and data.
init() {
  [ $$ = 1 ] || { echo "init must be PID 1 of its own namespaces" >&2; exit 1; }
  local pid
  read -r pid _ </proc/self/stat
  mount -t proc proc /proc
  mount -t tmpfs run /run
  mount --bind "$dir/lib" /var/lib
  mount --bind "$dir/srv" /srv
  if [ -e /etc/resolv.conf ]; then mount --bind "$dir/resolv.conf" /etc/resolv.conf; fi
  echo atlas >/proc/sys/kernel/hostname
  ip link add eth0 type veth peer name eth1
  ip address add 203.0.113.10/24 dev eth0
  ip address add 10.0.0.2/24 dev eth1
  for link in lo eth0 eth1; do ip link set "$link" up; done
  ip route add default via 203.0.113.1
  echo "$pid" >"$dir/init.pid"
  # Waiting also reaps orphans.
  while :; do sleep infinity & wait; done
}

start() {
  if [ $# -gt 0 ]; then ln -sfn "$(realpath "$1")" "$dir/bin/stead"; fi
  inside setsid --fork sh -c 'echo $$ >/run/agent.pid; exec "$0/bin/stead" agent -config "$0/config"' "$dir" \
    </dev/null >>"$dir/agent.log" 2>&1
  eventually node_is_ready
}

up() {
  [ ! -e "$dir/init.pid" ] || { echo "$dir already has a cluster" >&2; exit 1; }
  mkdir -p "$dir"/{bin,config,lib,srv/media}
  touch "$dir"/{resolv.conf,agent.log}
  cp "$here/agent.hcl" "$dir/config"
  echo "client { cgroup_parent = \"$cgroup\" }" >"$dir/config/cgroup.hcl"
  setsid --fork unshare --net --mount --pid --uts --kill-child bash "$here/cluster.sh" init "$dir" </dev/null >>"$dir/agent.log" 2>&1
  eventually init_pid
  start "$1"
  (umask 077 && as_root acl bootstrap -t '{{.SecretID}}' >"$dir/token")
}

remove_cgroups() { find /sys/fs/cgroup -maxdepth 2 -name "$cgroup" -print0 | xargs -0 -r -I{} find {} -depth -type d -delete; }

# The kernel kills all processes of a PID namespace with its PID 1, which releases the mounts and links. Only cgroups remain.
down() {
  [ -e "$dir/config/cgroup.hcl" ] || return 0
  kill_init
  eventually remove_cgroups
  rm -rf "$dir"
}

case $action in
  up | start | down | init) "$action" "$@" ;;
  root) as_root "$@" ;;
  stop)
    inside sh -c 'kill "$(cat /run/agent.pid)"'
    eventually agent_has_exited
    ;;
  exec)
    pid=$(init_pid)
    NOMAD_TOKEN=$(<"$dir/token")
    export NOMAD_ADDR=http://127.0.0.1:4646 NOMAD_TOKEN STEAD_CLUSTER_DIR=$dir PATH=$dir/bin:$PATH
    unset STEAD_ADDR STEAD_TOKEN {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
    exec nsenter --target "$pid" --net "$@"
    ;;
  *) echo "cluster.sh: unknown action $action" >&2; exit 2 ;;
esac
