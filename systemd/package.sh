#!/usr/bin/env bash
# Builds a Debian package of stead: package.sh [BINARY] [OUTPUT_DIRECTORY]
#
# Without a binary `cargo build --release` builds one. Needs dpkg-deb, and qemu-user for a binary from
# `build.sh --arm64`. The package starts the service, restarts it on upgrade (tasks keep running), stops all tasks on
# removal, and deletes the data on purge.
set -euo pipefail
cd "$(dirname "$0")/.."
binary=${1:-}
if [ -z "$binary" ]; then
  cargo build --release --bin stead
  binary=${CARGO_TARGET_DIR:-target}/release/stead
fi
out=${2:-target}
architecture=$(dpkg --print-architecture)
stead=("$binary")
# Offset 18 of an ELF header holds the machine type, and 183 is AArch64.
if [ "$(od -An -j18 -N2 -tu2 "$binary" | tr -d ' ')" = 183 ] && [ "$architecture" != arm64 ]; then
  architecture=arm64
  stead=(qemu-aarch64 "$binary")
fi
version=$("${stead[@]}" version | sed 's/^stead v//')
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

install -D -m 755 "$binary" "$tree/usr/bin/stead"
install -d "$tree/usr/lib/systemd/system"
sed 's,/usr/local/bin/,/usr/bin/,' systemd/stead.service >"$tree/usr/lib/systemd/system/stead.service"
install -D -m 644 -t "$tree/usr/lib/udev/rules.d" systemd/99-zz-stead.rules
install -D -m 644 systemd/modules.conf "$tree/usr/lib/modules-load.d/stead.conf"
install -D -m 640 systemd/stead.hcl "$tree/etc/stead/stead.hcl"
install -D -m 644 -t "$tree/usr/share/stead/cni" cni/* systemd/cni-dhcp.service
install -D -m 644 LICENSE "$tree/usr/share/doc/stead/copyright"
"${stead[@]}" completion bash | install -D -m 644 /dev/stdin "$tree/usr/share/bash-completion/completions/stead"
"${stead[@]}" completion zsh | install -D -m 644 /dev/stdin "$tree/usr/share/zsh/vendor-completions/_stead"
"${stead[@]}" completion fish | install -D -m 644 /dev/stdin "$tree/usr/share/fish/vendor_completions.d/stead.fish"
install -d "$tree/usr/share/man/man1"
"${stead[@]}" man-pages "$tree/usr/share/man/man1"
gzip -9n "$tree"/usr/share/man/man1/*.1
chmod 644 "$tree"/usr/share/man/man1/*.1.gz

install -d "$tree/DEBIAN"
echo /etc/stead/stead.hcl >"$tree/DEBIAN/conffiles"
cat >"$tree/DEBIAN/control" <<END
Package: stead
Version: $version
Architecture: $architecture
Maintainer: the stead authors <stead@localhost>
Installed-Size: $(du -sk "$tree" | cut -f1)
Depends: libc6 (>= 2.36), libgcc-s1
Recommends: ca-certificates, openssh-client
Suggests: containernetworking-plugins
Section: admin
Priority: optional
Description: orchestrator for containers and services on one machine, or a few
 Runs jobs written for Nomad: containers without a daemon, networks, service
 discovery, templates and secrets in one program.
END
cat >"$tree/DEBIAN/preinst" <<'END'
#!/bin/sh
set -e
if [ "$1" = install ] && grep -qs /usr/local/bin/stead /etc/systemd/system/stead.service; then
  echo "stead was installed by 'stead setup', whose unit would override this package's. Run 'stead setup -remove' first:" >&2
  echo "jobs and configuration are preserved, and the tasks start again under the package." >&2
  exit 1
fi
END
cat >"$tree/DEBIAN/postinst" <<'END'
#!/bin/sh
set -e
if [ "$1" = configure ] && [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  if [ -z "$2" ]; then systemctl enable stead; fi
  systemctl restart stead
fi
END
cat >"$tree/DEBIAN/prerm" <<'END'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  systemctl stop stead
  if [ -d /etc/stead ]; then set -- -config /etc/stead; else set --; fi
  /usr/bin/stead agent "$@" -end-tasks
  systemctl disable stead
fi
END
cat >"$tree/DEBIAN/postrm" <<'END'
#!/bin/sh
set -e
if [ "$1" = purge ]; then
  if [ -n "$(ls -A /var/lib/stead/host_volumes 2>/dev/null)" ]; then echo "Deleting the volumes in /var/lib/stead/host_volumes"; fi
  # What plugins have mounted there may be stored elsewhere.
  cut -d' ' -f2 /proc/mounts | grep '^/var/lib/stead/host_volumes/' | sort -r | xargs -r -d '\n' umount -l
  if mountpoint -q /var/lib/stead; then find /var/lib/stead/ -mindepth 1 -delete; else rm -rf /var/lib/stead; fi
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
END
chmod 755 "$tree"/DEBIAN/{preinst,postinst,prerm,postrm}
dpkg-deb --root-owner-group --build "$tree" "$out/stead_${version}_$architecture.deb"
