#!/usr/bin/env bash
# Cross-compiles the unit tests for arm64 and runs them with qemu-user. Arguments are passed to `cargo test`.
set -euo pipefail
cd "$(dirname "$0")/.."
triple=
. systemd/cross-arm64.sh
cargo test --locked --workspace --lib --no-fail-fast --target "$triple" "$@"
