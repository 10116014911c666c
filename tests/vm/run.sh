#!/usr/bin/env bash
# Boots Debian 12 (systemd, cgroup v2) in a VM and runs test scripts in it as root.
#
#   run.sh [STEAD_BINARY [PART…]]     default: the output of `cargo build --release`, and all parts
#
# The part `host` runs inside.sh, `containers` runs containers.sh on two boots, and the others run their scripts.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
parts=("${@:2}")
if [ ${#parts[@]} = 0 ]; then parts=(host containers ingress backup mesh); fi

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
    ingress | backup | mesh)
      machine_disk "tests/vm/$part.sh"
      machine_run
      ;;
    *) echo "invalid part $part: expected host, containers, ingress, backup or mesh" >&2; exit 2 ;;
  esac
done
