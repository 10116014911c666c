# Sourced by the other scripts in this directory: builds and boots a Debian 12 VM with systemd and cgroup v2.
# shellcheck shell=bash
#
#   machine_begin [STEAD_BINARY]   installs the tools and builds the base image, cached under target/vm; $more lists
#                                  additional packages for the image
#   machine_mirror PACKAGE,…       caches these packages and their dependencies in $mirror, as an APT repository
#   machine_disk SCRIPT            creates the disk; SCRIPT runs as root on each boot, and the VM then powers off;
#                                  the tree under $overlay is copied to the disk
#   machine_boot [ARG…]            boots with these kernel arguments; sets $qemu to the PID and logs to $work/console
#   machine_run [ARG…]             boots, waits for the power-off, prints the checks, and exits unless they passed
#
# Needs root (to create the disk), mmdebstrap, qemu-system-x86_64 and about 2 GiB of disk space. The VM has no network
# except loopback. Set STEAD_VM_DEBIAN=13 for Debian 13, STEAD_VM_CPUS for the number of CPUs, and STEAD_VM_SECONDS for the
# time limit of a boot.

processors=(-smp "${STEAD_VM_CPUS:-2}")
boot_seconds=${STEAD_VM_SECONDS:-1800}
debian=${STEAD_VM_DEBIAN:-12}

machine_begin() {
  local name
  [ "$(id -u)" = 0 ] || { echo "run this as root: it creates a disk image with device nodes and file owners" >&2; exit 1; }
  bash tests/packages.sh build image vm
  stead=${1:-}
  if [ -z "$stead" ]; then
    cargo build --release --bin stead
    stead=${CARGO_TARGET_DIR:-target}/release/stead
  fi
  keep=${STEAD_VM_DIR:-target/vm}
  mkdir -p "$keep"
  base=$keep/debian-$debian${more:+-more}.tar
  packages=systemd-sysv,dbus,apparmor,linux-image-cloud-amd64,nftables,iproute2,curl,procps,busybox-static,sudo${more:+,$more}
  mirror=${base%.tar}-mirror
  sources=()
  for list in /etc/apt/sources.list /etc/apt/sources.list.d/*.sources /etc/apt/sources.list.d/*.list; do
    if [ -s "$list" ]; then sources+=("$list"); fi
  done
  case $debian in
    12) suite=bookworm ;;
    13) suite=trixie sources=() ;;
    *) echo "invalid STEAD_VM_DEBIAN $debian: expected 12 or 13" >&2; exit 1 ;;
  esac
  if [ ! -s "$base" ] || [ "$(cat "$base.packages" 2>/dev/null)" != "$packages" ]; then
    echo "building the Debian $debian base image (cached afterwards)"
    rm -rf "$mirror"
    mmdebstrap --quiet --variant=minbase --include="$packages" "$suite" "$keep/new.tar" "${sources[@]}"
    mv "$keep/new.tar" "$base"
    echo "$packages" >"$base.packages"
  fi
  work=$(mktemp -d)
  qemu=
  trap machine_end EXIT
  DPKG_DEB_COMPRESSOR_TYPE=none bash systemd/package.sh "$stead" "$work"
  mkdir -p "$work/files/bin" "$work/files/www"
  for name in sh httpd sleep cat mknod dd id head; do ln -s busybox "$work/files/bin/$name"; done
  echo "served inside the machine" >"$work/files/www/index.html"
  chmod -R go+rX "$work/files"
  bash examples/image.sh "$work/image" web "$work/files" '["/bin/sh"]' busybox-static
}

machine_mirror() {
  local wanted=$1 deb
  if [ "$(cat "$mirror/wanted" 2>/dev/null)" = "$wanted" ]; then return; fi
  rm -rf "$mirror"
  mkdir "$mirror"
  mmdebstrap --quiet --variant=extract --include="$wanted" --extract-hook="sync-out /var/cache/apt/archives '$mirror'" \
    "$suite" /dev/null "${sources[@]}"
  for deb in "$mirror"/*.deb; do
    dpkg-deb --field "$deb"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "${deb##*/}" "$(stat -c %s "$deb")" "$(sha256sum "$deb")"
  done >"$mirror/Packages"
  echo "$wanted" >"$mirror/wanted"
}

machine_end() {
  if [ -n "$qemu" ] && kill -0 "$qemu" 2>/dev/null; then kill "$qemu"; fi
  rm -rf "$work"
}

machine_disk() {
  local root=$work/root
  rm -f "$work/disk"
  mkdir "$root"
  tar --extract --numeric-owner --xattrs --file "$base" --directory "$root"
  echo "nameserver 127.0.0.1" >"$work/resolv.conf"
  install -m 644 "$work/resolv.conf" "$root/etc/"
  install -m 755 "$stead" "$root/srv/stead"
  cp "$work"/stead_*.deb "$root/srv/stead.deb"
  install -m 755 "$1" "$root/usr/local/bin/inside.sh"
  install -m 644 tests/vm/{checks.sh,host-ports.sh,owner.sh,containers.hcl,jobs.hcl} "$root/srv/"
  install -D -m 644 tests/vm/agent.hcl "$root/etc/stead/tests.hcl"
  install -m 644 tests/vm/inside.service "$root/etc/systemd/system/"
  echo "RuntimeMaxSec=$((boot_seconds - 60))" >>"$root/etc/systemd/system/inside.service"
  ln -s /etc/systemd/system/inside.service "$root/etc/systemd/system/multi-user.target.wants/inside.service"
  ln -s /dev/null "$root/etc/systemd/system/serial-getty@ttyS0.service"
  cp -r "$work/image" "$root/srv/"
  if [ -n "${overlay:-}" ]; then cp -r "$overlay/." "$root"; fi
  cp "$root"/boot/vmlinuz-* "$work/vmlinuz"
  cp "$root"/boot/initrd.img-* "$work/initrd"
  truncate --size=8G "$work/disk"
  mkfs.ext4 -q -d "$root" "$work/disk"
  rm -rf "$root"
}

# Uses QEMU's default CPU model. With all CPU features, the kernel would load and self-test their modules until late in
# the boot.
machine_boot() {
  qemu-system-x86_64 -machine accel=tcg "${processors[@]}" -m 2048 -nographic -no-reboot -nic none \
    -kernel "$work/vmlinuz" -initrd "$work/initrd" -drive "file=$work/disk,if=virtio,format=raw,cache=unsafe" \
    -append "root=/dev/vda rw console=ttyS0 quiet panic=-1 systemd.show_status=0 $*" \
    </dev/null >"$work/console" 2>&1 &
  qemu=$!
}

machine_run() {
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
