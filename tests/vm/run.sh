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

machine_begin "${1:-}"
for part in "${parts[@]}"; do
  case $part in
    host)
      machine_disk tests/vm/inside.sh
      machine_run
      ;;
    containers)
      machine_disk tests/vm/containers.sh
      machine_run
      machine_run cgroup_disable=memory
      ;;
    *) echo "invalid part $part: expected host or containers" >&2; exit 2 ;;
  esac
done
