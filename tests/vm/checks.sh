# Sourced by the scripts that run.sh runs in the VM.
# shellcheck shell=bash
failed=0
say() { printf '== %s\n' "$*"; }
ok() { # DESCRIPTION COMMAND…
  local what=$1
  shift
  if "$@" >/run/out 2>&1; then say "ok: $what"; else
    say "FAILED: $what"
    cat /run/out
    failed=1
  fi
}
until_ok() { # DESCRIPTION COMMAND… : retries until it succeeds, for up to a minute
  local what=$1
  shift
  for _ in $(seq 300); do
    if "$@" >/run/out 2>&1; then say "ok: $what"; return; fi
    read -rt 0.2 <> <(:)
  done
  say "FAILED: $what"
  cat /run/out
  failed=1
}
still() { # SECONDS DESCRIPTION COMMAND… : must succeed repeatedly for that long
  local end=$(($(cut -d. -f1 /proc/uptime) + $1)) what=$2
  shift 2
  while [ "$(cut -d. -f1 /proc/uptime)" -lt "$end" ]; do
    if ! "$@" >/run/out 2>&1; then
      say "FAILED: $what"
      cat /run/out
      failed=1
      return
    fi
    read -rt 0.5 <> <(:)
  done
  say "ok: $what"
}
pid_of() { pgrep -f "$1" | head -1; }
cgroup_of() { echo "/sys/fs/cgroup$(sed 's/^0:://' "/proc/$1/cgroup")"; }
finish() { # prints the result that run.sh looks for
  if [ $failed = 0 ]; then say passed; else
    journalctl -u stead --no-pager | tail -n 60
    say "not passed"
  fi
  sync
  exit 0
}
