#!/usr/bin/env bash
# Linker of `build.sh --static` for arm64, where rustc links static binaries at a fixed address.
set -euo pipefail
arguments=()
for argument; do
  case $argument in
    -static | -no-pie) ;;
    *) arguments+=("$argument") ;;
  esac
done
# The cross compiler's own copy of glibc gets no security updates, so -B and -L select that of libc6-dev:arm64.
exec "${CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER:-cc}" -B/usr/lib/aarch64-linux-gnu -L/usr/lib/aarch64-linux-gnu -static-pie "${arguments[@]}"
