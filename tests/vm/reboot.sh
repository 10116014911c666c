#!/usr/bin/env bash
# Measures the time until containers run again after a reboot of a Debian 12 VM, with stead and with Podman's systemd
# units.
#
#   reboot.sh [STEAD_BINARY [CONTAINERS [wall|instructions]]]     default: 20 containers, one per job, wall clock
#
# The time runs from the start of the agent, or of the first unit, until the last container's program has started. It is
# also reported from the start of the kernel, because modules are loaded earlier. Each side has the CPU weight that its
# units set. Emulation is slow, so compare only results of the same run. Debian 12's Podman has no quadlets, so the
# equivalent units come from `podman generate systemd`. Debian 13 uses quadlets.
#
# With `instructions`, the VM has one CPU and its clock advances one nanosecond per instruction (QEMU's -icount). That
# excludes the emulator's overhead, but also the stalls of a real CPU and disk.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
clock=${3:-wall}
[[ $clock =~ ^(wall|instructions)$ ]] || { echo "invalid clock $clock: expected wall or instructions" >&2; exit 1; }
more=podman,crun,netavark,aardvark-dns,iptables
machine_begin "${1:-}"
machine_disk tests/vm/rebooted.sh
for then in prepare look peer; do
  machine_boot "stead.containers=${2:-20}" "stead.then=$then"
  timeout "${boot_seconds:?}" tail --pid="$qemu" -f /dev/null || { echo "the VM did not power off within $boot_seconds seconds" >&2; exit 1; }
  grep -aoE '== .*' "$work/console" | tr -d '\r' || true
  grep -qa '== done' "$work/console" || { tail -n 60 "$work/console" >&2; exit 1; }
  if [ "$clock" = instructions ]; then processors=(-smp 1 -icount 'shift=0,sleep=off'); fi
done
