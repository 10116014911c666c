#!/usr/bin/env bash
# Runs the tests of all crates and then the browser tests, and ends with the number of skipped tests and the reasons.
# Fails if a test fails or leaves anything on the host. As root, it first installs missing packages, and the
# tests that create containers and networks run too. Arguments are passed to `cargo test`, and omit the browser tests.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ "$(id -u)" = 0 ]; then bash tests/packages.sh build image test; fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Each skipped test appends "test<TAB>reason" to this file: see src/testkit/skip.rs.
export STEAD_SKIP_LOG=$work/skips
touch "$STEAD_SKIP_LOG"

summarize_skips() {
  # Add the tests that are marked #[ignore].
  sed -nE 's/^test (\S+) \.\.\. (ignored.*)/\1\t\2/p' "$work/log" >>"$STEAD_SKIP_LOG"
  echo "skipped tests: $(cut -f 1 "$STEAD_SKIP_LOG" | sort -u | wc -l)"
  # One line per reason, with the test's name if there is only one.
  sort -u "$STEAD_SKIP_LOG" |
    awk -F '\t' '{ count[$2]++; test[$2] = $1 }
      END { for (r in count) printf "%5d  %s%s\n", count[r], r, count[r] == 1 ? " [" test[r] "]" : "" }' |
    sort -k 1,1nr -k 2
}

scope=(--workspace)
for argument in "$@"; do
  case $argument in -p* | --package* | --workspace) scope=() ;; esac
done

bash tests/leftovers.sh | sort >"$work/before"
status=0
if cargo test "${scope[@]}" --no-fail-fast "$@" | tee "$work/log"; then
  if [ $# = 0 ]; then bash tests/browser/run.sh "${CARGO_TARGET_DIR:-target}/debug/stead" || status=1; fi
  if [ "$(id -u)" = 0 ]; then bash tests/restore-forwarding.sh; fi
  left=$(bash tests/leftovers.sh | sort | comm -13 "$work/before" -)
  if [ -n "$left" ]; then
    printf 'the tests left these on the host:\n%s\n' "$left" >&2
    status=1
  else
    echo "the tests left nothing on the host"
  fi
else
  # A failed test prints its agent's whole log, so repeat the panic messages.
  echo "test failures:"
  grep -a -A 12 'panicked at' "$work/log" | cut -c 1-600 || true
  status=1
fi
summarize_skips
exit "$status"
