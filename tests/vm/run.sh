#!/usr/bin/env bash
# Boots Debian 12 (systemd, cgroup v2) in a VM and runs tests/vm/inside.sh in it as root.
#
#   run.sh [STEAD_BINARY]     default: the output of `cargo build --release`
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
machine_begin "$@"
machine_disk tests/vm/inside.sh
echo "booting"
machine_boot
# The VM powers itself off. If it hangs, the exit trap kills it.
if ! timeout 600 tail --pid="$qemu" -f /dev/null; then echo "the VM did not power off within ten minutes" >&2; fi
sed -n '/== /,$p' "$work/console" | tr -d '\r'
grep -qa '== passed' "$work/console" || { tail -n 60 "$work/console" >&2; exit 1; }
