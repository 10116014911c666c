#!/usr/bin/env bash
# Boots Debian 12 (systemd, cgroup v2) in a VM and runs test scripts in it as root.
#
#   run.sh [STEAD_BINARY [PART…]]     default: the output of `cargo build --release`, and all parts
#
# The part `host` runs inside.sh, and the others run the script of their name.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
parts=("${@:2}")
if [ ${#parts[@]} = 0 ]; then parts=(host containers compose ingress backup fencing mesh manual orders shutdown user-namespaces); fi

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
    compose)
      machine_disk tests/vm/compose.sh
      for _ in 1 2; do machine_run; done
      ;;
    manual)
      machine_mirror gcc,libc6-dev,libseccomp-dev,make,pkg-config,mmdebstrap,curl,ca-certificates,nginx-light
      mkdir -p "$work/manual/srv/clone"
      cp -r "$mirror" "$work/manual/srv/mirror"
      git ls-files -z | xargs -0 cp --parents --no-dereference --target-directory "$work/manual/srv/clone"
      overlay=$work/manual machine_disk tests/vm/manual.sh
      machine_run
      ;;
    shutdown)
      machine_disk tests/vm/shutdown.sh
      for _ in 1 2 3; do machine_run; done
      ;;
    user-namespaces)
      bash tests/packages.sh test
      bash tests/user-namespaces/images.sh "$work/apps/srv/images"
      cp tests/user-namespaces/acceptance.sh "$work/apps/srv"
      overlay=$work/apps machine_disk tests/vm/user-namespaces.sh
      machine_run
      ;;
    ingress | backup | fencing | mesh | orders)
      machine_disk "tests/vm/$part.sh"
      machine_run
      ;;
    *) echo "invalid part $part: expected host, containers, compose, ingress, backup, fencing, mesh, manual, orders, shutdown or user-namespaces" >&2; exit 2 ;;
  esac
done
