# Sourced by the scripts that run.sh runs in the VM.
# shellcheck shell=bash
# The binary moves when the package replaces an installation by `setup`.
shopt -s checkhash
failed=0
say() { printf '== %s\n' "$*"; }
not() { ! "$@"; }
report_failure() { # DESCRIPTION : with $fail_early, also ends the script
  say "FAILED: $1"
  cat /run/out
  failed=1
  if [ -n "${fail_early:-}" ]; then finish; fi
}
uptime_seconds() { local up; read -r up _ </proc/uptime; echo "${up%.*}"; }
ok() { # DESCRIPTION COMMAND…
  if "${@:2}" >/run/out 2>&1; then say "ok: $1"; else report_failure "$1"; fi
}
until_ok() { # DESCRIPTION COMMAND… : retries until it succeeds, for up to three minutes
  local end=$(($(uptime_seconds) + 180))
  until "${@:2}" >/run/out 2>&1; do
    if [ "$(uptime_seconds)" -ge "$end" ]; then report_failure "$1"; return; fi
    read -rt 0.5 <> <(:)
  done
  say "ok: $1"
}
still() { # SECONDS DESCRIPTION COMMAND… : must succeed repeatedly for that long
  local end=$(($(uptime_seconds) + $1))
  while [ "$(uptime_seconds)" -lt "$end" ]; do
    if ! "${@:3}" >/run/out 2>&1; then report_failure "$2"; return; fi
    read -rt 0.5 <> <(:)
  done
  say "ok: $2"
}
pid_of() { pgrep -f "$1" | head -1; }
cgroup_of() { echo "/sys/fs/cgroup$(sed -n 's/^0:://p' "/proc/$1/cgroup")"; }
finish() { # prints the result that run.sh looks for
  if [ $failed = 0 ]; then say passed; else
    journalctl -u 'stead*' --no-pager | tail -n 60
    say "not passed"
  fi
  sync
  exit 0
}
