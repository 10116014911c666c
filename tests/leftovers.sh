#!/usr/bin/env bash
# Lists the resources that stead could have left on this host, one per line. tests/run.sh compares the lists from before
# and after the tests.
set -u
grep -E 'stead|overlay .*(alloc|layers)' /proc/mounts | cut -d' ' -f2 | sed 's/^/mount /'
ls /run/netns /run/stead/netns 2>/dev/null | grep -v ':$' | grep . | sed 's/^/netns /'
ip -o link 2>/dev/null | awk -F': ' '{print $2}' | cut -d@ -f1 | grep -E '^(veth|stead|vs)' | sed 's/^/link /'
find /sys/fs/cgroup -maxdepth 5 -type d -path '*stead*' 2>/dev/null | sed 's/^/cgroup /'
nft list tables 2>/dev/null | grep -E 'stead' | sed 's/^/nft /'
for dir in /proc/[0-9]*; do
  { exe=$(readlink "$dir/exe") && [ "${exe##*/}" = stead ] && echo "process ${dir#/proc/} $(tr '\0' ' ' <"$dir/cmdline")"; } 2>/dev/null
done
{ find /var/lib/stead /run/stead -mindepth 1; find /run -maxdepth 1 -name 'stead-*'; } 2>/dev/null | sed 's/^/file /'
exit 0
