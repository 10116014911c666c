#!/usr/bin/env bash
# Orders the release binary by use, so that little of it is resident. Run as root on x86-64.
#
# Traces the binary, rewrites src/root/hot-functions.txt, and relinks in an order that is exact for this build's
# libraries. Prints the path of its linker options, for further links of those libraries: -C link-arg=@<path>.
set -euo pipefail
cd "$(dirname "$0")/../.."
if [ "$(id -u) $(uname -m)" != '0 x86_64' ]; then
  echo "run.sh: tracing needs root on x86-64" >&2
  exit 2
fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
mkdir -p "$target/layout"
# Cargo links again only if an argument changes, so the map has a new name in each run.
map=$(mktemp "$target/layout/XXXXXX.map")
trap 'rm -f "$map"' EXIT
link() { cargo rustc --locked --release --bin stead -- -C "link-arg=$1"; }

link "-Wl,--no-demangle,-Map=$map"
python3 -B benches/layout/main.py "$target/release/stead" "$map" "$target/layout/exact.args" src/root/hot-functions.txt >&2
link "@$target/layout/exact.args"
echo "$target/layout/exact.args"
