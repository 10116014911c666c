#!/usr/bin/env bash
# Builds a binary for distribution and prints its path: build.sh [--arm64] [--static] [--profile NAME]
#
#   --arm64     cross-compiles for arm64; needs Debian and rustup, and root if packages are missing
#   --static    links glibc and OpenSSL statically, so that the binary runs on any distribution
#   --profile   Cargo profile; the default is dist, whose link-time optimization needs far more memory than release
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
architecture=$(uname -m) linkage='' profile=dist
cargo_flags=() rustc_flags=()
while [ $# -gt 0 ]; do
  case $1 in
    --arm64) architecture=aarch64 ;;
    --static) linkage=-static rustc_flags+=(-C target-feature=+crt-static) ;;
    --profile) profile=${2:?--profile needs a name} && shift ;;
    --layout) shift ;; # Scripts for 0.3.0 can pass it.
    *) echo "build.sh: unknown option $1; expected --arm64, --static or --profile NAME" >&2 && exit 2 ;;
  esac
  shift
done
# The compiler needs over 3 GB for the largest crate.
memory_jobs=$(awk '$1 == "MemTotal:" { print int($2 / 3500000) }' /proc/meminfo)
if [ "$memory_jobs" -lt "$(nproc)" ]; then export CARGO_BUILD_JOBS=${CARGO_BUILD_JOBS:-$((memory_jobs > 1 ? memory_jobs : 1))}; fi
triple=
if [ "$architecture" != "$(uname -m)" ]; then
  . systemd/cross-arm64.sh
  cargo_flags=(--target "$triple")
fi
if [ "$architecture$linkage" = aarch64-static ]; then rustc_flags+=(-C "linker=$PWD/systemd/link-static-pie.sh"); fi
if [ -n "$linkage" ]; then
  # A static binary cannot load the host's OpenSSL.
  if command -v apt-get >/dev/null; then bash tests/packages.sh "static${triple:+-arm64}" >&2; fi
  libraries=$(PKG_CONFIG_PATH=/usr/lib/$architecture-linux-gnu/pkgconfig pkg-config --static --libs-only-l libssl)
  rustc_flags+=(-C "link-args=-Wl,-Bstatic,--start-group $libraries -lc -lgcc -Wl,--end-group")
fi
cargo rustc --locked --profile "$profile" --bin stead "${cargo_flags[@]}" -- "${rustc_flags[@]}"
built=$target/$triple/${profile/#dev/debug}/stead output=$target/stead-$architecture$linkage
if [ -n "$linkage" ] && readelf --dynamic "$built" | grep NEEDED >&2; then
  echo "build.sh: failed to link statically: the binary needs these shared libraries, and cannot start" >&2
  exit 1
fi
install -m 755 "$built" "$output"
echo "$output"
