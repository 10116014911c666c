#!/usr/bin/env bash
# Cuts the power of a Debian 12 VM at random times while variables and jobs are being written. After each boot, every
# acknowledged write must exist and the earlier jobs must run. The last round is a clean reboot.
#
#   cuts.sh [STEAD_BINARY [CUTS]]     default: 3 cuts; $SEED reproduces their timing
#
# A cut kills the QEMU process, so data that the guest has not written to its disk is lost, as in a real power cut.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/vm/machine.sh
cuts=${2:-3}
RANDOM=${SEED:=$RANDOM}
machine_begin "${1:-}"
machine_disk tests/vm/written.sh
acknowledged=0
last() { sed -n 's/.*== acknowledged \([0-9]*\).*/\1/p' "$work/console" | tail -1; }
for cut in $(seq 0 "$cuts"); do
  how=write
  if [ "$cut" = "$cuts" ]; then how=reboot; fi
  machine_boot "stead.acknowledged=$acknowledged" "stead.then=$how"
  said=$(timeout "${boot_seconds:?}" tail -n +1 --pid="$qemu" -f "$work/console" | grep -m1 -aoE '== (checked|FAILED).*' || true)
  printf 'boot %s: %s\n' "$((cut + 1))" "${said:-no result within $boot_seconds seconds}" | tr -d '\r'
  case $said in *checked*) ;; *) tail -n 60 "$work/console" >&2; exit 1 ;; esac
  if [ $how = reboot ]; then break; fi
  moment=$((RANDOM % 8000))
  timeout "$((moment / 1000)).$((moment % 1000))" tail --pid="$qemu" -f /dev/null || true
  kill -9 "$qemu"
  wait "$qemu" 2>/dev/null || true
  since=$(last)
  # If the cut came before the first write, the previous count still applies.
  acknowledged=${since:-$acknowledged}
  echo "cut after $moment ms: $acknowledged writes were acknowledged so far"
done
timeout 120 tail --pid="$qemu" -f /dev/null
machine_boot "stead.acknowledged=$acknowledged" "stead.then=end"
timeout "$boot_seconds" tail --pid="$qemu" -f /dev/null
grep -aoE '== .*' "$work/console" | tr -d '\r'
grep -qa '== checked' "$work/console" || { tail -n 60 "$work/console" >&2; exit 1; }
echo "passed (SEED=$SEED)"
