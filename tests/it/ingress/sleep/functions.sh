# shellcheck shell=bash
# Shared by the scenarios of sleeping apps, whose job is `demo`.
set -e
trap '[ $? = 0 ] || { echo "failed: $BASH_COMMAND"; events; }' EXIT

allocs() {
  curl -fsS "$STEAD_ADDR/v1/job/demo/allocations" | jq '[.[] | select(.DesiredStatus == "run")]'
}

events() {
  allocs | jq -r '.[].TaskStates // {} | to_entries[] | .key as $task | .value.Events[] | "\($task): \(.Type): \(.DisplayMessage)"'
}

# Succeeds if exactly these tasks sleep. Sort them by name.
asleep() {
  [ "$(allocs | jq -r '[.[].TaskStates // {} | to_entries[] |
    select(.value.Paused == "sleeping" and .value.State == "pending").key] | sort | join(" ")')" = "$*" ]
}

restarts() { allocs | jq '[.[].TaskStates[].Restarts] | add'; }

get() { curl -sk -m 120 --connect-to ::127.0.0.1: "https://app.internal/$1" "${@:2}"; }

same() {
  [ "$1" = "$2" ] && return
  echo "line ${BASH_LINENO[0]}: expected '$1', found '$2'"
  exit 1
}

both_streams() { "$@" 2>&1; }

# Removes the mounts that a sleeping app loses in a reboot: its networks and secrets.
reboot_node() {
  local pid ids
  ids=$(allocs | jq -er '.[].ID')
  pid=$(<"$WORK/agent.pid")
  kill -KILL "$pid"
  eventually test ! -e "/proc/$pid"
  findmnt -rn -t nsfs,tmpfs -o TARGET | grep -F "$ids" | xargs umount -l
  start_agent
}

mkdir shared
# Usage: serve NAME. It logs its start and stop, and the files in /shared delay or break them.
cat >shared/serve <<'END'
trap 'echo "stop $1" >>/shared/log; while [ -e "/shared/linger-$1" ]; do sleep 0.1; done; exit 143' TERM
echo "start $1" >>/shared/log
[ ! -e "/shared/break-$1" ] || exit 3
while [ -e "/shared/delay-$1" ]; do sleep 0.1; done
mkdir -p /www
echo "${TEXT:-hello}" >/www/index.html
httpd -f -p 8080 -h /www &
wait
END
log() { paste -sd, shared/log; }
