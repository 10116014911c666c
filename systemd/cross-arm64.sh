# Sourced by build.sh and tests/arm64.sh: prepares Cargo to build for arm64 on an x86-64 Debian host, and to run the
# result with qemu-user. Sets $triple.
# shellcheck shell=bash
triple=aarch64-unknown-linux-gnu
bash tests/packages.sh build arm64 >&2
rustup target add "$triple" >&2
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64
export PKG_CONFIG_LIBDIR_aarch64_unknown_linux_gnu=/usr/lib/aarch64-linux-gnu/pkgconfig
