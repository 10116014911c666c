#!/usr/bin/env bash
# Makes a Debian package of stead: package.sh [BINARY] [OUTPUT_DIRECTORY]
#
# Without a binary `cargo build --release` makes it. Needs dpkg-deb, which every Debian has. The package starts the service,
# restarts it at an upgrade (tasks go on), ends all tasks when it is removed, and deletes the data when it is purged.
set -euo pipefail
cd "$(dirname "$0")/.."
binary=${1:-}
if [ -z "$binary" ]; then
  cargo build --release --bin stead
  binary=${CARGO_TARGET_DIR:-target}/release/stead
fi
out=${2:-target}
version=$("$binary" version | sed 's/^stead v//')
architecture=$(dpkg --print-architecture)
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

install -D -m 755 "$binary" "$tree/usr/bin/stead"
install -d "$tree/usr/lib/systemd/system"
sed 's,/usr/local/bin/,/usr/bin/,' systemd/stead.service >"$tree/usr/lib/systemd/system/stead.service"
install -D -m 644 -t "$tree/usr/lib/udev/rules.d" systemd/99-zz-stead.rules
install -D -m 644 systemd/modules.conf "$tree/usr/lib/modules-load.d/stead.conf"
install -D -m 640 systemd/stead.hcl "$tree/etc/stead/stead.hcl"
install -D -m 644 LICENSE "$tree/usr/share/doc/stead/copyright"

install -d "$tree/DEBIAN"
echo /etc/stead/stead.hcl >"$tree/DEBIAN/conffiles"
cat >"$tree/DEBIAN/control" <<END
Package: stead
Version: $version
Architecture: $architecture
Maintainer: the stead authors <stead@localhost>
Installed-Size: $(du -sk "$tree" | cut -f1)
Depends: libc6 (>= 2.36), libgcc-s1
Recommends: ca-certificates
Section: admin
Priority: optional
Description: orchestrator for containers and services on one machine, or a few
 Runs jobs written for Nomad: containers without a daemon, networks, service
 discovery, templates and secrets in one program.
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
  /usr/bin/stead agent -config /etc/stead -end-tasks
  systemctl disable stead
fi
END
cat >"$tree/DEBIAN/postrm" <<'END'
#!/bin/sh
set -e
if [ "$1" = purge ]; then rm -rf /var/lib/stead; fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
END
chmod 755 "$tree/DEBIAN/postinst" "$tree/DEBIAN/prerm" "$tree/DEBIAN/postrm"
dpkg-deb --root-owner-group --build "$tree" "$out/stead_${version}_$architecture.deb"
