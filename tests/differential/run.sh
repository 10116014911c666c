#!/usr/bin/env bash
# Usage: run.sh docker|nomad|BINARY SCENARIO
# Runs a scenario, given by name or path, on a new Docker, Nomad or stead in namespaces of their own. Needs root.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
scenario=$2
[[ $scenario == */* ]] || scenario=$here/scenarios/$scenario.sh
work=$(mktemp -d /tmp/stead-diff-XXXXXX)
clean_up() {
  find /sys/fs/cgroup -maxdepth 2 -name "${work##*/}*" -print0 2>/dev/null |
    xargs -0 -I{} find {} -depth -type d -delete || true
  rm -rf --one-file-system "$work"
}
trap clean_up EXIT
chmod 755 "$work"
mkdir "$work"/{bin,demo,home,tmp}

if [ "$1" = docker ]; then
  engine=docker
  compose=$(bash "$here/../programs.sh" docker-compose)
elif [ "$1" = nomad ]; then
  engine=nomad
  compose=false
  path=$(bash "$here/../programs.sh" nomad)
  ln -s "$path" "$work/bin"
else
  engine=stead
  compose="stead compose"
  ln -s "$(realpath "$1")" "$work/bin/stead"
  if [ -n "${STEAD_TEST_BEFORE:-}" ]; then ln -s "$(realpath "$STEAD_TEST_BEFORE")" "$work/bin/stead-before"; fi
fi
printf '#!/bin/sh\nexec %s "$@"\n' "$compose" >"$work/bin/compose"
chmod +x "$work/bin/compose"
read -ra programs <<<"$(sed -n 's/^# programs: //p' "$scenario")"
for program in "${programs[@]}"; do
  path=$(bash "$here/../programs.sh" "$program")
  ln -s "$path" "$work/bin"
done

# The end of the PID namespace kills every daemon and container.
env -i ENGINE=$engine HOME="$work/home" TMPDIR="$work/tmp" PATH="$work/bin:/usr/sbin:/usr/bin" LC_ALL=C.UTF-8 TZ=UTC \
  unshare --net --mount --ipc --uts --pid --kill-child --mount-proc \
  bash "$here/inside.sh" "$work" "$(realpath "$scenario")" </dev/null
