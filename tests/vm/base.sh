# Sourced by machine.sh: builds the base image of a distribution, and caches it under $STEAD_VM_DIR (default: target/vm).
# shellcheck shell=bash
#
#   base_select DISTRIBUTION   sets $base, the cache directory, and $architecture; $more lists additional packages
#   base_build                 writes root.tar, vmlinuz and initrd to $base, unless they are up to date
#   base_mirror PACKAGE,… DIR  writes an APT repository of these packages and their dependencies to DIR
#
# STEAD_VM_MIRROR replaces the URL of the distribution's archive, and STEAD_VM_KEYRING the path of Ubuntu's keyring.

keep=${STEAD_VM_DIR:-target/vm}

base_select() {
  local ubuntu_packages=systemd-resolved,ufw,needrestart,dnsmasq-base
  local keyring=${STEAD_VM_KEYRING:-/usr/share/keyrings/ubuntu-archive-keyring.gpg}
  base=$keep/$1${more:+-${more%%,*}}
  architecture=amd64 variant=minbase archive=() archive_url=${STEAD_VM_MIRROR:-}
  packages=systemd-sysv,udev,dbus,apparmor,nftables,iproute2,curl,procps,busybox-static,sudo,e2fsprogs${more:+,$more}
  case $1 in
    debian-12) suite=bookworm packages+=,linux-image-cloud-amd64 ;;
    debian-13) suite=trixie packages+=,linux-image-cloud-amd64 ;;
    ubuntu-like) suite=trixie packages+=,linux-image-cloud-amd64,sudo-rs,$ubuntu_packages ;;
    ubuntu-24.04)
      if [ ! -s "$keyring" ]; then
        echo "failed to find Ubuntu's archive keyring $keyring" >&2
        echo "hint: set STEAD_VM_KEYRING to that file of an Ubuntu host, or use STEAD_VM_DISTRIBUTION=ubuntu-like" >&2
        exit 2
      fi
      suite=noble packages+=,linux-image-virtual,$ubuntu_packages
      archive=("--keyring=$keyring" '--components=main,universe')
      : "${archive_url:=http://archive.ubuntu.com/ubuntu}"
      ;;
    debian-12-arm64)
      # The packages are only extracted, because their scripts would need an emulator.
      suite=bookworm architecture=arm64 variant=extract
      packages+=,linux-image-cloud-arm64,base-files,base-passwd,bash,coreutils,dash,grep,libc-bin,sed,util-linux
      ;;
    *) echo "invalid STEAD_VM_DISTRIBUTION $1: expected debian-12, debian-13, ubuntu-24.04 or ubuntu-like" >&2; exit 2 ;;
  esac
}

bootstrap() { # TARGET MMDEBSTRAP_OPTION…
  mmdebstrap --quiet --architectures="$architecture" "${archive[@]}" "${@:2}" "$suite" "$1" ${archive_url:+"$archive_url"}
}

base_build() {
  local root=${work:?}/base release
  if [ "$(cat "$base/packages" 2>/dev/null)" = "$packages" ]; then return; fi
  echo "building the base image $base (cached afterwards)"
  rm -rf "$base"
  mkdir -p "$base"
  INITRD=No bootstrap "$root" --variant="$variant" --include="$packages" --skip=check/qemu
  release=$(ls "$root/lib/modules")
  if [ "$variant" = extract ]; then
    cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
    cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
    : >"$root/etc/machine-id"
    depmod --basedir "$root" "$release"
  fi
  base_initrd "$root" "$release" >"$base/initrd"
  mv "$root/boot/vmlinuz-$release" "$base/vmlinuz"
  rm -rf "$root"/usr/share/{doc,locale}/*
  # AppArmor 4 would compile about a hundred profiles of absent programs on each first boot.
  find "$root/etc/apparmor.d" -maxdepth 1 -type f ! -name busybox ! -name unprivileged_userns -delete
  tar --create --numeric-owner --xattrs --file "$base/root.tar" --directory "$root" .
  rm -rf --one-file-system "$root"
  echo "$packages" >"$base/packages"
}

# Prints an initrd that only mounts the disk. The distribution's own runs udev, which is slow in an emulator.
base_initrd() ( # ROOT KERNEL_RELEASE
  mkdir -p "$work"/initrd/{dev,root,modules}
  cd "$work/initrd" || exit
  cp "$1/bin/busybox" .
  number=10
  modprobe --dirname "$1" --set-version "$2" --show-depends --all virtio_pci virtio_blk ext4 |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
    number=$((number + 1))
    zstd --decompress --stdout --force "$module" >"modules/$number.ko"
  done
  install /dev/stdin init <<'END'
#!/busybox sh
for module in /modules/*; do /busybox insmod "$module" 2>/dev/null; done
/busybox mount -t devtmpfs dev /dev
/busybox mount -t ext4 /dev/vda /root
exec /busybox switch_root /root /sbin/init
END
  find . | cpio --quiet --create --format=newc
)

base_mirror() {
  local mirror deb
  mirror=$base/mirror-$(cksum <<<"$1" | cut -d' ' -f1)
  if [ ! -s "$mirror/Packages" ]; then
    rm -rf "$mirror"
    mkdir "$mirror"
    bootstrap /dev/null --variant=extract --include="$1" --extract-hook="sync-out /var/cache/apt/archives '$mirror'"
    for deb in "$mirror"/*.deb; do
      dpkg-deb --field "$deb"
      printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "${deb##*/}" "$(stat -c %s "$deb")" "$(sha256sum "$deb")"
    done >"$mirror/new"
    mv "$mirror/new" "$mirror/Packages"
  fi
  mkdir -p "$2"
  cp "$mirror"/{Packages,*.deb} "$2"
}
