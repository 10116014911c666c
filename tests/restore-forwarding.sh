#!/usr/bin/env bash
# Restores the host's forwarding after the tests. An agent that turned it on, and exits while another bridge exists, leaves it
# on with its record and its filter table. The agents of concurrent tests meet that case on a host without forwarding.
set -euo pipefail
shopt -s nullglob
for record in /run/stead-*/test[0-9]*-sysctls.json; do
  dir=$(dirname "$record") bridge=$(basename "$record" -sysctls.json)
  # With its bridge, the record belongs to a running agent or is a leak.
  if [ -e "/sys/class/net/$bridge" ]; then continue; fi
  jq -r 'to_entries | reverse[] | "\(.key) \(.value.before)"' "$record" | while read -r key value; do
    if [ -e "/proc/sys/$key" ]; then echo "$value" >"/proc/sys/$key"; fi
  done
  table=filter-$(basename "$dir")-$bridge
  if nft list table inet "$table" >/dev/null 2>&1; then nft delete table inet "$table"; fi
  rm "$record"
  rmdir --ignore-fail-on-non-empty "$dir"
done
