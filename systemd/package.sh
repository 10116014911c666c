#!/usr/bin/env bash
# Builds a Debian package of stead: package.sh [BINARY] [OUTPUT_DIRECTORY] [LICENCE_LIST]
#
# Without a binary `cargo build --release` builds one. Needs dpkg-deb, and qemu-user for a binary from
# `build.sh --arm64`. The package starts the service, restarts it on upgrade (tasks keep running), stops all tasks on
# removal, and never deletes data. Its scripts are in systemd/debian. DEB_MAINTAINER sets the maintainer field.
set -euo pipefail
umask 022
cd "$(dirname "$0")/.."
binary=${1:-}
if [ -z "$binary" ]; then
  cargo build --release --bin stead
  binary=${CARGO_TARGET_DIR:-target}/release/stead
fi
out=${2:-target}
architecture=$(dpkg --print-architecture)
stead=("$binary")
strip="strip"
maintainer=${DEB_MAINTAINER:-the stead authors <nobody@stead.invalid>}
# Offset 18 of an ELF header holds the machine type, and 183 is AArch64.
if [ "$(od -An -j18 -N2 -tu2 "$binary" | tr -d ' ')" = 183 ] && [ "$architecture" != arm64 ]; then
  architecture=arm64
  strip=aarch64-linux-gnu-strip
  stead=(qemu-aarch64 "$binary")
fi
version=$("${stead[@]}" version | sed 's/^stead v//')
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
chmod 755 "$tree"

install -D -m 755 "$binary" "$tree/usr/bin/stead"
if command -v "$strip" >/dev/null; then "$strip" "$tree/usr/bin/stead" || echo "warning: the binary is not stripped" >&2; fi
install -d "$tree/usr/lib/systemd/system"
sed 's,/usr/local/bin/,/usr/bin/,' systemd/stead.service >"$tree/usr/lib/systemd/system/stead.service"
install -D -m 644 -t "$tree/usr/lib/udev/rules.d" systemd/99-zz-stead.rules
install -D -m 644 systemd/modules.conf "$tree/usr/lib/modules-load.d/stead.conf"
install -D -m 644 -t "$tree/usr/share/stead" systemd/stead.hcl
install -D -m 644 -t "$tree/usr/share/stead/cni" cni/* systemd/cni-dhcp.service
install -D -m 644 -t "$tree/usr/share/doc/stead" systemd/debian/copyright
if [ -n "${3:-}" ]; then gzip -9n <"$3" >"$tree/usr/share/doc/stead/LICENSES.txt.gz"; fi
gzip -9n <CHANGELOG.md >"$tree/usr/share/doc/stead/NEWS.gz"
gzip -9n >"$tree/usr/share/doc/stead/changelog.gz" <<END
stead ($version) unstable; urgency=medium

  * The release notes are in NEWS.gz.

 -- $maintainer  $(date -Ru -d "@${SOURCE_DATE_EPOCH:-$(stat -c %Y CHANGELOG.md)}")
END
"${stead[@]}" completion bash | install -D -m 644 /dev/stdin "$tree/usr/share/bash-completion/completions/stead"
"${stead[@]}" completion zsh | install -D -m 644 /dev/stdin "$tree/usr/share/zsh/vendor-completions/_stead"
"${stead[@]}" completion fish | install -D -m 644 /dev/stdin "$tree/usr/share/fish/vendor_completions.d/stead.fish"
install -d "$tree/usr/share/man/man1"
"${stead[@]}" man-pages "$tree/usr/share/man/man1"
gzip -9n "$tree"/usr/share/man/man1/*.1
chmod 644 "$tree"/usr/share/man/man1/*.1.gz

install -d "$tree/DEBIAN"
cat >"$tree/DEBIAN/control" <<END
Package: stead
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk "$tree" | cut -f1)
Depends: libc6 (>= 2.36), libgcc-s1
Recommends: ca-certificates, git, libssl3, openssh-client
Suggests: containernetworking-plugins
Section: admin
Priority: optional
Description: orchestrator for containers and services on one machine, or a few
 Runs jobs written for Nomad: containers without a daemon, networks, service
 discovery, templates and secrets in one program.
END
install -m 755 -t "$tree/DEBIAN" systemd/debian/{preinst,postinst,prerm,postrm}
sed -i -e '/^@ROLLBACK@$/{r systemd/rollback.sh' -e 'd}' "$tree/DEBIAN/preinst"
sed -i "s/@DEFAULT_SUM@/$(sha256sum <systemd/stead.hcl | cut -d' ' -f1)/" "$tree/DEBIAN/postrm"
(cd "$tree" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
dpkg-deb --root-owner-group --build "$tree" "$out/stead_${version}_$architecture.deb"
