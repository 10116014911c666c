#!/usr/bin/env bash
# Usage, as root: run.sh [BINARY [FILES]]
# Copies a library of FILES files (default 50000) of 100 kB between two simulated hosts, with `rsync -a` over SSH and with `server move`.
# Prints the seconds of each, and those of a move without the library.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
bash "$here/../../tests/remote/run.sh" "${1:-$here/../../target/release/stead}" ../../benches/move/scenario "${2:-50000}"
