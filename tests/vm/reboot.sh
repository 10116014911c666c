#!/usr/bin/env bash
# How long after a reboot a real Debian 12 has its containers again, by stead and by Podman's own units for systemd.
#
#   reboot.sh [STEAD_BINARY [CONTAINERS [wall|instructions]]]     twenty, each a job, by the wall clock when nothing is said
#
# Counted is from the start of the agent, or of the first unit, until the program of the last container began; and from the start of
# the kernel, since modules are loaded before either. Each has the share of the processor that its units ask for. Without kvm all is
# slow: compare what stands beside each other, not machines. The Podman of Debian 12 has no quadlets yet: its units are those that
# `podman generate systemd` writes, which do the same. With STEAD_VM_DEBIAN=13 they are quadlets.
#
# By `instructions` the machine has one processor, and its clock goes on by a nanosecond with each instruction (qemu's -icount). That
# leaves out how slow the emulator is, and also what a real processor and a real disk wait for.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
clock=${3:-wall}
[[ $clock =~ ^(wall|instructions)$ ]] || { echo "the clock is wall or instructions, not $clock" >&2; exit 1; }
more=podman,crun,netavark,aardvark-dns,iptables
machine_begin "${1:-}"
machine_disk tests/vm/rebooted.sh
for then in prepare look peer; do
  machine_boot "stead.containers=${2:-20}" "stead.then=$then"
  timeout 900 tail --pid="$qemu" -f /dev/null || { echo "the machine did not end within 15 minutes" >&2; exit 1; }
  grep -aoE '== .*' "$work/console" | tr -d '\r' || true
  grep -qa '== done' "$work/console" || { tail -n 60 "$work/console" >&2; exit 1; }
  if [ "$clock" = instructions ]; then processors=(-smp 1 -icount 'shift=0,sleep=off'); fi
done
