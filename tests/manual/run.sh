#!/usr/bin/env bash
# Usage: run.sh BINARY [check|renew]
# Runs the manual's examples on simulated hosts, and compares their output with the pages or writes it there. Needs root.
set -euo pipefail
tests=$(realpath "$(dirname "$0")/..")
pebble=$(bash "$tests/programs.sh" pebble)
ntfy=$(bash "$tests/programs.sh" ntfy)
exec bash "$tests/remote/run.sh" "$1" ../manual/scenario "${2:-check}" "$pebble" "$ntfy"
