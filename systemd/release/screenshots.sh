#!/usr/bin/env bash
# Regenerates docs/images from a new demo cluster: screenshots.sh BINARY [SECONDS]
#
# The cluster first runs for SECONDS, 600 by default, so that the graphs have a history. Needs root and an idle host.
# shellcheck source=systemd/release/common.sh
. "$(dirname "$0")/common.sh"
seconds=${2:-600}
[[ ($# = 1 || $# = 2) && $seconds =~ ^[0-9]{1,4}$ ]] || usage
binary=$(realpath -e "$1")
cd "$root/tests/browser" || exit
cluster() { bash cluster.sh "$1" "$work/cluster" "${@:2}"; }

bash install.sh
trap 'cluster down; rm -rf "$work"' EXIT
cluster up "$binary"
# The first run adds the apps, and the second has their history in its graphs.
cluster exec node screenshots.js
sleep "$seconds"
cluster exec node screenshots.js
