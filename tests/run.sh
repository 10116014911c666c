#!/usr/bin/env bash
# Runs one tier of the tests. tests/tiers.toml defines the tiers and the areas.
#
#   run.sh                The default tier
#   run.sh full           All tests and checks
#   run.sh full AREA…     What the full tier adds for these areas
#   run.sh only TEXT…     The tests of any tier whose names contain one of these texts
#   run.sh build          Only compiles and installs what the default tier needs
#   run.sh compile        Only compiles
#
# Fails if a test fails or leaves anything on the host, and with $CI also on an unexpected skip. As root, it installs missing
# packages, and the tests that create containers and networks run too.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ $# = 0 ]; then set -- default; fi
case "$*" in
  default | build | compile | full | 'full '* | 'only '*) ;;
  *) sed -n '2,9s/^# \?//p' "$0" >&2; exit 2 ;;
esac

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Each skipped test appends "test<TAB>reason" to this file: see src/base/testkit/skip.rs.
export STEAD_SKIP_LOG=$work/skips
# The seed of the property tests that set none.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}
touch "$STEAD_SKIP_LOG" "$work/log"
# System tests spend about half of their time waiting for an agent.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((2 * $(nproc)))}
# Every Cargo command uses this selection. Another one would enable other features, and compile dependencies again.
targets=(--locked --workspace --tests)

# With huge pages for its allocator, rustc needs about 15 % less CPU time. The tests do not inherit the setting.
compile() { MALLOC_CONF=thp:always,metadata_thp:always cargo test "${targets[@]}" --no-run 2>&1 | sed -u '/^ *Executable/d'; }

# Prints the skips, one line per reason, with the test's name if there is only one.
summarize_skips() {
  echo "tests that could not run here: $(cut -f 1 "$STEAD_SKIP_LOG" | sort -u | wc -l)"
  sort -u "$STEAD_SKIP_LOG" |
    awk -F '\t' '{ count[$2]++; test[$2] = $1 }
      END { for (r in count) printf "%5d  %s%s\n", count[r], r, count[r] == 1 ? " [" test[r] "]" : "" }' |
    sort -k 1,1nr -k 2
}

# Prints the skips that CI does not accept.
unexpected_skips() {
  local expected='needs a non-root user|needs the released commit'
  # These files are not in the repository.
  [ -d ../shared/conformance ] || expected+='|STEAD_CONFORMANCE'
  [ -d ../shared/compose ] || expected+='|STEAD_COMPOSE_CORPUS'
  [ -d ../shared/hetzner ] || expected+='|STEAD_HETZNER_OPENAPI'
  sort -u "$STEAD_SKIP_LOG" | awk -F '\t' -v expected="$expected" '$2 !~ expected'
}

run_tests() {
  local nextest filter
  nextest=$(bash tests/programs.sh cargo-nextest) || return
  "$nextest" nextest list "${targets[@]}" --cargo-quiet --run-ignored all --message-format json >"$work/list" || return
  filter=$(python3 tests/tiers.py filter "$@" <"$work/list") || return
  # An area may have only a check.
  [ -n "$filter" ] || return 0
  if ! "$nextest" nextest run "${targets[@]}" --cargo-quiet --run-ignored all --filterset "$filter" 2>&1 | tee "$work/log"; then
    # A failed test prints its agent's whole log, so repeat the panic messages.
    grep -a -A 12 'panicked at' "$work/log" | cut -c 1-600
    return 1
  fi
}

# nextest does not run doctests.
run_doctests() {
  local metadata
  metadata=$(cargo metadata --no-deps --format-version 1) || return
  if [[ $metadata == *'"doctest":true'* ]]; then cargo test --locked --workspace --doc; fi
}

if [ "$1" = compile ]; then compile; exit; fi
if [ "$(id -u)" = 0 ]; then bash tests/packages.sh build; fi
bash tests/prepare.sh "$1" >"$work/prepare" 2>&1 &
preparation=$!
failed=()
compile || failed+=(build)
wait "$preparation" || failed+=(preparation)
cat "$work/prepare"
if [ ${#failed[@]} != 0 ]; then echo "failed: ${failed[*]}" >&2; exit 1; fi
echo "built after $SECONDS s"
if [ "$1" = build ]; then exit 0; fi

# Each release takes a whole build, once.
if [[ $* == full || "$* " == 'full'*' released '* ]]; then
  for version in 0.4.0 0.3.0 0.2.0 0.1.0; do bash tests/released.sh $version || [ $? = 69 ] || failed+=("release $version"); done
fi

# BuildKit's build would use up the timeout of the first test that needs it. Without Go, those tests are skipped.
if [[ $* == full || "$* " =~ ^full.*\ (builds|differential|git|lived-in|lived-in-seeds)\  ]]; then bash tests/programs.sh buildkitd >/dev/null || true; fi

python3 tests/tiers.py checks "$@" >"$work/checks"
bash tests/leftovers.sh | sort >"$work/before"
run_tests "$@" || failed+=(tests)
if [ $# = 1 ]; then run_doctests || failed+=(doctests); fi
while read -r -u 3 check; do
  echo "running: $check"
  bash -c "$check" 3<&- || failed+=("'$check'")
done 3<"$work/checks"

left=$(bash tests/leftovers.sh | sort | comm -13 "$work/before" -)
if [ -n "$left" ]; then
  printf 'the tests left these on the host:\n%s\n' "$left" >&2
  failed+=(leftovers)
else
  echo "the tests left nothing on the host"
fi

summarize_skips
if [ -n "${CI:-}" ] && [ -n "$(unexpected_skips)" ]; then
  printf 'CI does not accept these skips:\n%s\n' "$(unexpected_skips)" >&2
  failed+=(skips)
fi
if [ ${#failed[@]} != 0 ]; then echo "failed after $SECONDS s: ${failed[*]}" >&2; exit 1; fi
echo "passed in $SECONDS s"
