#!/usr/bin/env bash
# Tests volumes, CSI, devices and CNI networks in a VM, for the kernel features and the reboots that a container lacks.
#
#   storage.sh [STEAD_BINARY [PART…]]     default: the output of `cargo build --release`, and all parts
#
# A part is a script in storage/. The part `csi` needs Go.
set -euo pipefail
cd "$(dirname "$0")/../.."
more=containernetworking-plugins,e2fsprogs,xfsprogs,nfs-kernel-server,samba
. tests/vm/machine.sh
parts=("${@:2}")
if [ ${#parts[@]} = 0 ]; then parts=(postgres csi cni quotas shares); fi

csi_image() { # OUT_DIR
  mkdir -p "$work/csi/bin"
  CGO_ENABLED=0 go -C tests/csi-plugin build -tags=grpcnotrace -ldflags='-s -w' -o "$work/csi/bin/csi-plugin" .
  bash examples/image.sh "$1" csi "$work/csi" '["/bin/csi-plugin"]' e2fsprogs
}

machine_begin "${1:-}"
overlay=$work/overlay
for part in "${parts[@]}"; do
  rm -rf "$overlay"
  mkdir -p "$overlay/srv" "$overlay/etc/systemd/system"
  # The part `shares` starts the servers that it needs.
  for unit in nfs-server smbd nmbd samba-ad-dc; do
    mkdir "$overlay/etc/systemd/system/$unit.service.d"
    printf '[Unit]\nConditionPathExists=/srv/export\n' >"$overlay/etc/systemd/system/$unit.service.d/test.conf"
  done
  boots=2
  case $part in
    postgres)
      bash tests/packages.sh test
      bash tests/postgres-image.sh "$overlay/srv/postgres.tar"
      cp examples/loop-volume.sh "$overlay/srv/"
      ;;
    csi) csi_image "$overlay/srv/csi-image" ;;
    cni) machine_package "$overlay/srv" ;;
    quotas | shares) boots=1 ;;
    *) echo "invalid part $part: expected postgres, csi, cni, quotas or shares" >&2; exit 2 ;;
  esac
  machine_disk "tests/vm/storage/$part.sh"
  echo "part $part"
  # shellcheck disable=SC2119 # no kernel arguments
  for _ in $(seq $boots); do machine_run; done
done
