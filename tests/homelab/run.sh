#!/usr/bin/env bash
# Usage: run.sh BINARY SCENARIO
# Runs a scenario on the router of a private LAN, which boots a host with Docker and stead in nested namespaces. Needs root.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d /tmp/stead-homelab-XXXXXX)
clean_up() {
  find /sys/fs/cgroup -maxdepth 2 -name "${work##*/}*" -print0 2>/dev/null |
    xargs -0 -I{} find {} -depth -type d -delete || true
  rm -rf --one-file-system "$work"
}
trap clean_up EXIT
umask 022
chmod 755 "$work"
mkdir "$work"/{bin,home,tmp}
ln -s "$(realpath "$1")" "$work/bin/stead"
bash "$here/../programs.sh" docker-compose traefik | xargs ln -s -t "$work/bin"

# The end of the PID namespace kills every daemon and container.
env -i HERE="$here" WORK="$work" HOME="$work/home" TMPDIR="$work/tmp" PATH="$work/bin:/usr/sbin:/usr/bin" LC_ALL=C.UTF-8 \
  timeout --signal KILL "${STEAD_TEST_SECONDS:-840}" unshare --net --mount --pid --kill-child --mount-proc bash "$2" </dev/null
