# Sourced by the other scripts in this directory: builds and boots a VM with systemd and cgroup v2.
# shellcheck shell=bash
#
#   machine_begin [STEAD_BINARY]   installs the tools and builds the base image; $more lists additional packages for it
#   machine_package DIRECTORY      writes the Debian package to DIRECTORY/stead.deb
#   machine_disk SCRIPT            creates the disk; SCRIPT runs as root on each boot, and the VM then powers off;
#                                  the tree under $overlay is copied to the disk
#   machine_boot [ARG…]            boots with these kernel arguments; sets $qemu to the PID and logs to $work/console
#   machine_run [ARG…]             boots, prints the checks until the power-off, and exits unless they passed
#
# Needs root (to create the disk) and about 2 GiB of disk space. The VM has no network except loopback.
# docs/internals/testing.md lists the STEAD_VM_… variables.
. tests/vm/base.sh

processors=(-smp "${STEAD_VM_CPUS:-2}")
boot_seconds=${STEAD_VM_SECONDS:-1800}
distribution=${STEAD_VM_DISTRIBUTION:-debian-${STEAD_VM_DEBIAN:-12}}
# The getty would take the console, and the others only cost time.
masked_units=(serial-getty@.service getty.target timers.target e2scrub_reap.service ldconfig.service systemd-journal-catalog-update.service)
# Without address randomization, QEMU translates a program once, and not for each process. The clock checks fail on a busy host.
fast_kernel='norandmaps mitigations=off cryptomgr.notests no_timer_check tsc=reliable'

machine_begin() {
  [ "$(id -u)" = 0 ] || { echo "run this as root: it creates a disk image with device nodes and file owners" >&2; exit 1; }
  base_select "$distribution"
  bash tests/packages.sh build image vm
  stead=${1:-}
  if [ -z "$stead" ]; then
    cargo build --release --bin stead
    stead=${CARGO_TARGET_DIR:-target}/release/stead
  fi
  work=$(mktemp -d)
  qemu=
  trap machine_end EXIT
  base_build
  machine_binary "$stead" "$work/stead"
  stead=$work/stead
}

# Copies a binary without its symbols, because setup and dpkg read the whole file.
machine_binary() { # BINARY COPY
  strip -o "$2" "$1" 2>/dev/null || install "$1" "$2"
}

machine_package() {
  DPKG_DEB_COMPRESSOR_TYPE=none bash systemd/package.sh "$stead" "$work"
  mv "$work"/stead_*.deb "$1/stead.deb"
}

# Caches the container image `web`, which is BusyBox with one page, in $image.
machine_image() {
  local name
  image=${keep:?}/image
  if [ -e "$image/oci-layout" ]; then return; fi
  mkdir -p "$work/files/bin" "$work/files/www"
  for name in sh httpd sleep cat mknod dd id head; do ln -s busybox "$work/files/bin/$name"; done
  echo "served inside the machine" >"$work/files/www/index.html"
  chmod -R go+rX "$work/files"
  bash examples/image.sh "$image" web "$work/files" '["/bin/sh"]' busybox-static
}

machine_end() {
  if [ -n "$qemu" ] && kill -0 "$qemu" 2>/dev/null; then kill "$qemu"; fi
  rm -rf --one-file-system "$work"
}

machine_disk() {
  local root=$work/root units=$work/root/etc/systemd/system unit
  rm -f "$work/disk"
  mkdir "$root"
  tar --extract --numeric-owner --xattrs --file "${base:?}/root.tar" --directory "$root"
  rm -f "$root"/etc/{resolv.conf,apt/sources.list,apt/sources.list.d/*}
  echo vm >"$root/etc/hostname"
  echo "nameserver 127.0.0.1" >"$root/etc/resolv.conf"
  install -D -m 755 "$stead" "$root/srv/stead"
  install -D -m 755 "$1" "$root/usr/local/bin/inside.sh"
  install -m 644 tests/vm/{checks.sh,host-ports.sh,owner.sh,ubuntu.sh,containers.hcl,jobs.hcl} "$root/srv/"
  install -D -m 644 tests/vm/agent.hcl "$root/etc/stead/tests.hcl"
  mkdir -p "$units/multi-user.target.wants"
  install -m 644 tests/vm/inside.service "$units"
  echo "RuntimeMaxSec=$((boot_seconds - 60))" >>"$units/inside.service"
  ln -s ../inside.service "$units/multi-user.target.wants/"
  for unit in "${masked_units[@]}"; do ln -s /dev/null "$units/$unit"; done
  if [[ $distribution == ubuntu-* ]]; then ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"; fi
  if [ "$distribution" = ubuntu-like ]; then
    install -m 644 tests/vm/ubuntu-like.conf "$root/etc/sysctl.d/"
    ln -sf sudo-rs "$root/usr/bin/sudo"
  fi
  machine_image
  cp -r "$image" "$root/srv/"
  if [ -n "${overlay:-}" ]; then cp -r "$overlay/." "$root"; fi
  truncate --size=8G "$work/disk"
  mkfs.ext4 -q -d "$root" "$work/disk"
  rm -rf "$root"
}

# Uses the oldest common CPU models. With all CPU features, the kernel would load their modules until late in the boot.
machine_boot() {
  local emulator=(qemu-system-x86_64 -vga none) console=ttyS0
  if [ "${architecture:?}" = arm64 ]; then emulator=(qemu-system-aarch64 -machine virt -cpu cortex-a53) console=ttyAMA0; fi
  : >"$work/console"
  "${emulator[@]}" -accel tcg "${processors[@]}" -m 2048 -nographic -no-reboot -nic none \
    -kernel "$base/vmlinuz" -initrd "$base/initrd" -drive "file=$work/disk,if=virtio,format=raw,cache=unsafe" \
    -append "console=$console quiet panic=-1 systemd.show_status=0 $fast_kernel $*" \
    </dev/null >"$work/console" 2>&1 &
  qemu=$!
}

machine_run() {
  echo "booting $distribution $*"
  machine_boot "$@"
  # The VM powers itself off. If it hangs, the exit trap kills it.
  if ! timeout --foreground "$boot_seconds" tail -n +1 --pid="$qemu" -f "$work/console" | sed -un 's/\r//g; s/^.*\x1b.*== /== /; /== /,/reboot: [PR]/p'; then
    echo "the VM did not power off within $boot_seconds seconds" >&2
  elif grep -qa '== passed' "$work/console"; then
    return
  fi
  grep -qa '== ' "$work/console" || tail -n 60 "$work/console" >&2
  exit 1
}
