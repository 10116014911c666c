#!/bin/sh
# A host volume plugin: gives each volume an ext4 file system of `capacity_max` bytes in a file. That limits its size on any disk.
#
#   install -D examples/loop-volume.sh /var/lib/stead/host_volume_plugins/loop
#
# Needs e2fsprogs and util-linux. The file is sparse, and grows with `capacity_max`; it cannot shrink.
set -eu
export PATH=/usr/sbin:/usr/bin:/sbin:/bin

if [ "$1" = fingerprint ]; then
  command -v mkfs.ext4 >&2
  echo '{"version": "1.0.0"}'
  exit
fi

mount_point=$DHV_VOLUMES_DIR/$DHV_VOLUME_ID
image=$mount_point.img

# Only the response may go to the standard output, which is now descriptor 3.
exec 3>&1 1>&2

fail() {
  printf '{"error": "%s"}\n' "$1" >&3
  exit 1
}

# The file is larger than its file system after a failed resize.
size() { dumpe2fs -h "$image" | awk '/^Block count:/ { n = $3 } /^Block size:/ { printf "%.0f", n * $3 }'; }

# The agent runs this again at every start, and after a crash at any point.
create() {
  [ "$DHV_CAPACITY_MAX_BYTES" -ge 8388608 ] || fail "capacity_max must be at least 8 MiB"
  if [ ! -e "$image" ]; then
    [ ! -e "$mount_point" ] || fail "the volume's image file has disappeared"
    rm -f "$image.new"
    truncate --size "$DHV_CAPACITY_MAX_BYTES" "$image.new"
    mkfs.ext4 -q -m 0 "$image.new" || { rm "$image.new"; fail "mkfs.ext4 failed"; }
    sync "$image.new"
    mv "$image.new" "$image"
  fi
  mkdir -p "$mount_point"
  mountpoint -q "$mount_point" || mount -o loop,nodev,discard "$image" "$mount_point" || fail "mount failed"
  if [ "$DHV_CAPACITY_MAX_BYTES" -ge $(($(size) + 1048576)) ]; then
    device=$(findmnt --noheadings --output SOURCE "$mount_point")
    truncate --size ">$DHV_CAPACITY_MAX_BYTES" "$image"
    losetup --set-capacity "$device"
    resize2fs "$device"
  fi
  # A subdirectory hides lost+found, and does not exist while the file system is not mounted.
  mkdir -p "$mount_point/data"
}

case $1 in
  create)
    create
    printf '{"path": "%s", "bytes": %s}\n' "$mount_point/data" "$(size)" >&3
    ;;
  delete)
    if mountpoint -q "$mount_point"; then umount "$mount_point"; fi
    if [ -e "$mount_point" ]; then rmdir "$mount_point"; fi
    rm -f "$image" "$image.new"
    ;;
  *) fail "unknown operation" ;;
esac
