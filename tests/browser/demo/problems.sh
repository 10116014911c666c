#!/usr/bin/env bash
# Switches problems of the seeded demo cluster on or off. Without names, it switches all of them.
#
#   cluster.sh exec DIR bash demo/problems.sh on|off [crash] [unplaceable] [canary] [periodic]
set -euo pipefail
cd "$(dirname "$0")"
state=${1:?expected on or off}
shift
[ $# -gt 0 ] || set -- crash unplaceable canary periodic

# Purges a job and its periodic runs, if they exist.
purge() {
  stead operator api "/v1/jobs?prefix=$1" | { grep -o '"ID":"[^"]*"' || true; } | cut -d'"' -f4 | sort -r |
    xargs -r -n 1 stead job stop -detach -purge -yes
}

for problem in "$@"; do
  case $state-$problem in
    on-crash | on-unplaceable) stead job run -detach "problems/$problem.hcl" ;;
    on-canary) stead job run -detach -var release=1.9.0 jobs/wiki.hcl ;;
    on-periodic) stead job run -detach problems/periodic.hcl && stead job periodic force -detach offsite-sync ;;
    off-crash) purge feed-reader ;;
    off-unplaceable) purge photo-index ;;
    off-canary) stead job run -detach jobs/wiki.hcl ;;
    off-periodic) purge offsite-sync ;;
    *) echo "problems.sh: cannot switch $problem $state" >&2; exit 2 ;;
  esac
done
