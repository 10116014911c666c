#!/usr/bin/env bash
# Runs the life cycle of a host in a Debian 12 VM: setup, a job, a reboot, a snapshot, growth to three servers, leader
# loss, and shrinking to one server. Prints every command and its output.
#
#   life.sh [STEAD_BINARY]
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
machine_begin "$@"
machine_disk tests/vm/lived.sh
for boot in first second; do
  machine_boot "stead.boot=$boot"
  timeout "${boot_seconds:?}" tail --pid="$qemu" -f /dev/null || { echo "the VM did not power off within $boot_seconds seconds" >&2; exit 1; }
  tr -d '\r' <"$work/console" | sed -n '/== first boot$\|== after the reboot$/,$p'
  grep -qa '== done' "$work/console" || exit 1
done
