# shellcheck shell=bash
# Kills the CLI in each phase that lasts long enough to be seen.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# timeout: 580
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1
define 1
apply
starts=1 rows=
declare -A seen=()

# Each change is interrupted in the first phase in which no earlier one was. The last runs to its end.
for ((tag = 2; ${#seen[@]} == tag - 2; tag++)); do
  write "row$tag"
  rows+=" row$tag"
  release "$tag"
  retag "$tag"
  stead project apply demo compose.yaml &
  cli=$!
  while [ -e "/proc/$cli" ]; do
    [[ $(api 'changes?job=demo') =~ \"running\",\"Text\":\"([^\"]+) ]] || continue
    phase=${BASH_REMATCH[1]}
    [ -z "${seen[$phase]:-}" ] || continue
    seen[$phase]=1
    echo "killing the CLI: $phase" >&2
    kill -KILL "$cli" || true
    break
  done
  wait "$cli" || true
  eventually is_idle
  is "$(last_change)" applied
  starts+=" $tag"
  eventually has "$tag on $starts$rows"
  prints "demo:$tag\"" stead project show demo compose.yaml
done
((${#seen[@]} >= 3))
