#!/usr/bin/env bash
# Runs the browser tests against a new agent, and removes it afterwards. See fixtures.js.
#
#   run.sh BINARY [PLAYWRIGHT_ARGUMENT…]
#
# With STEAD_BROWSER_LAB=hosts, it runs specs/owner.spec.js on the simulated hosts of hosts.sh instead. STEAD_BROWSER_DEVICE=phone
# then does its tasks on a phone with the dark theme.
set -euo pipefail
binary=$(realpath "${1:?usage: run.sh BINARY [PLAYWRIGHT_ARGUMENT…]}")
shift
lab=${STEAD_BROWSER_LAB:-cluster}.sh
cd "$(dirname "$0")"

# Records the skip in the format of src/base/testkit/skip.rs.
skip() {
  echo "skipped: browser tests: $1"
  printf 'browser tests\t%s\n' "$1" >>"${STEAD_SKIP_LOG:-/dev/null}"
  exit 0
}
[ "$(id -u)" = 0 ] || skip "needs root"
for program in "${CHROMIUM:-$(command -v chromium-headless-shell || echo chromium)}" node npm python3 busybox nginx redis-server prometheus psql; do
  command -v "$program" >/dev/null || skip "needs the program \`$program\`"
done
node -e 'process.exit(Number(parseInt(process.versions.node) < 18))' || skip "needs Node 18 or later"
bash install.sh
bash ../programs.sh ntfy >/dev/null
bash install.sh ../oidc-provider

work=$(mktemp -d)
trap 'bash "$lab" down "$work/cluster"; rm -rf "$work"' EXIT
mkdir "$work/tmp"
bash "$lab" up "$work/cluster" "$binary"
# Playwright and Chromium write their caches and profiles to these directories.
export TMPDIR=$work/tmp XDG_CONFIG_HOME=$work/tmp XDG_CACHE_HOME=$work/tmp
if ! bash "$lab" exec "$work/cluster" node_modules/.bin/playwright test "$@"; then
  echo "-- end of the agent's log --"
  tail -n 40 "$work/cluster/agent.log" | cut -c 1-400
  exit 1
fi
