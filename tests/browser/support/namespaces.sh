# shellcheck shell=bash
# Functions of cluster.sh and hosts.sh, which keep their state in `dir`.
: "${dir:?}"

# Retries a command for up to a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "timed out waiting for: $*" >&2; tail -n 40 "$dir/agent.log" >&2; return 1; }
    sleep 0.05
  done
}

# Prints the host's process ID of the namespaces' PID 1. Fails if that process has exited.
init_pid() {
  local pid
  pid=$(cat "$dir/init.pid") && grep -qzFx "$dir" "/proc/$pid/cmdline" && echo "$pid"
}

init_has_exited() { ! init_pid; }

kill_init() {
  local pid
  if pid=$(init_pid 2>/dev/null); then
    kill -KILL "$pid"
    eventually init_has_exited
  fi
}
