#!/usr/bin/env bash
# Boots Debian 12 (systemd, cgroup v2) in a VM and runs test scripts in it as root.
#
#   run.sh [STEAD_BINARY [PART…]]     default: the output of `cargo build --release`, and both parts
#
# The part `host` runs inside.sh, and `containers` runs containers.sh on two boots.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
parts=("${@:2}")
if [ ${#parts[@]} = 0 ]; then parts=(host containers); fi

boot() { # [KERNEL_ARG…]
  echo "booting $*"
  machine_boot "$@"
  # The VM powers itself off. If it hangs, the exit trap kills it.
  if ! timeout "$boot_seconds" tail --pid="$qemu" -f /dev/null; then
    echo "the VM did not power off within $boot_seconds seconds" >&2
    tail -n 60 "$work/console" >&2
    exit 1
  fi
  sed -n '/== /,$p' "$work/console" | tr -d '\r'
  grep -qa '== passed' "$work/console" || { tail -n 60 "$work/console" >&2; exit 1; }
}

machine_begin "${1:-}"
for part in "${parts[@]}"; do
  case $part in
    host)
      machine_disk tests/vm/inside.sh
      boot
      ;;
    containers)
      machine_disk tests/vm/containers.sh
      boot
      boot cgroup_disable=memory
      ;;
    *) echo "invalid part $part: expected host or containers" >&2; exit 2 ;;
  esac
done
