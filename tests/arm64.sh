#!/usr/bin/env bash
# Cross-compiles the unit tests for arm64 and runs them with qemu-user. Arguments are passed to `cargo test`.
set -euo pipefail
cd "$(dirname "$0")/.."
triple=
. systemd/cross-arm64.sh
bash tests/release/static-arm64.sh
version=$(qemu-aarch64 --version | sed -nE '1s/.* version ([0-9]+).*/\1/p')
if [ "$version" -lt 10 ]; then
  echo "qemu-aarch64 $version lacks openat2; hint: install qemu-user 10, on Debian 12 from bookworm-backports" >&2
  exit 1
fi
cargo test --locked --workspace --lib --no-fail-fast --target "$triple" "$@"
