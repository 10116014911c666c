#!/usr/bin/env bash
# Usage, as root: run.sh [BINARY]
# Updates an app with a 200 MB SQLite database and a 10 GB library, on Docker Compose and on stead. Both use /tmp, which should be on ext4.
# A visitor sends one request after another, to Docker's published port and through stead's ingress. Prints the longest time between
# two responses, the failed requests and the added disk space of each round.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
for engine in docker "${1:-$here/../../target/release/stead}"; do
  bash "$here/../../tests/differential/run.sh" "$engine" "$here/scenario.sh"
done
