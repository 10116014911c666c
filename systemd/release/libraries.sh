#!/usr/bin/env bash
# Lists the C libraries that systemd/build.sh --static links: libraries.sh ARCHITECTURE...
#
# Each line has Debian's source package, its version, the licence and the path of the copyright file, separated by tabs.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
[ $# -gt 0 ] || usage

describe() { # ARCHIVE LICENCE
  local package
  package=$(dpkg-query --search "$(realpath "$1")") ||
    fail "failed to find the package of $1" "run 'bash tests/packages.sh build static arm64 static-arm64'"
  dpkg-query --show --showformat="\${source:Package}\t\${source:Version}\t$2\t/usr/share/doc/\${Package}/copyright\n" "${package%: *}"
}

for architecture; do
  triple=$(machine_of "$architecture")-linux-gnu
  describe "$("$triple-gcc" -print-libgcc-file-name)" 'GPL-3.0-or-later WITH GCC-exception-3.1'
  openssl=$(PKG_CONFIG_PATH=/usr/lib/$triple/pkgconfig pkg-config --static --libs-only-l libssl)
  for flag in -lc -lseccomp $openssl; do
    case $flag in
      -lc | -ldl | -lpthread) licence=LGPL-2.1-or-later ;;
      -lseccomp) licence=LGPL-2.1-only ;;
      -lssl | -lcrypto) licence=Apache-2.0 ;;
      -lz) licence=Zlib ;;
      -lzstd) licence=BSD-3-Clause ;;
      *) fail "the licence of the library $flag is unknown" "add it to $0" ;;
    esac
    describe "/usr/lib/$triple/lib${flag#-l}.a" $licence
  done
done | sort -u
