#!/usr/bin/env bash
# Linker of `build.sh --static` for arm64, where rustc links static binaries at a fixed address.
set -euo pipefail
# The cross compiler's own copy of glibc gets no security updates, so -B and -L select that of libc6-dev:arm64.
libraries=/usr/lib/aarch64-linux-gnu
cc=("${CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER:-cc}" "-B$libraries")

# glibc's archives can address only the first 32 kB of the GOT, and LLD truncates a larger offset without an error.
# It assigns the entries in the order in which it first sees the symbols, and traced symbols precede all others.
relocations=$(readelf --relocs --wide "$("${cc[@]}" -print-file-name=libc.a)" "$("${cc[@]}" -print-file-name=libm.a)")
mapfile -t arguments < <(awk '/GOTPAGE_LO15/ && !seen[$5]++ { print "-Wl,--trace-symbol=" $5 }' <<<"$relocations")

for argument; do
  case $argument in
    -static | -no-pie) ;;
    *) arguments+=("$argument") ;;
  esac
done
# -L is last, because that directory also has libseccomp.so, which must not precede the archive from src/root/build.rs.
exec "${cc[@]}" -static-pie "${arguments[@]}" "-L$libraries" >/dev/null
