#!/usr/bin/env bash
# Usage: run.sh BINARY SCENARIO [ARGUMENT...]
# Runs a scenario on simulated hosts with real sshd and sudo, in namespaces of their own. Needs root.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d /tmp/stead-ssh-XXXXXX)
clean_up() {
  [ $? = 0 ] || tail -n 8 "$work"/*/agent.log >&2 || true
  find /sys/fs/cgroup -maxdepth 2 -name "${work##*/}*" -print0 2>/dev/null |
    xargs -0 -I{} find {} -depth -type d -delete || true
  rm -rf --one-file-system "$work"
}
trap clean_up EXIT
chmod 755 "$work"
# Symbols would double the time of each transfer.
strip -o "$work/stead" "$1"
if [ -n "${STEAD_TEST_BEFORE:-}" ]; then strip -o "$work/released" "$STEAD_TEST_BEFORE"; fi

# The end of the PID namespace kills every daemon and container.
env -i WORK="$work" REPO="$here/../.." HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin LC_ALL=C.UTF-8 \
  unshare --net --mount --pid --kill-child --mount-proc bash "$here/$2.sh" "${@:3}" </dev/null
