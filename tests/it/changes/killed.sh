# shellcheck shell=bash
# Arguments: agent|cli good|bad. Kills that program in each phase that lasts long enough to be seen.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# timeout: 580
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
victim=$1 command=:
[ "$2" = good ] || command=$CRASH
release 1
define 1
apply
current=1 starts=1 rows=
declare -A seen=()

# Each change is interrupted in the first phase in which no earlier one was. The last runs to its end.
for ((tag = 2; ${#seen[@]} == tag - 2; tag++)); do
  write "row$tag"
  rows+=" row$tag"
  release "$tag" "$command"
  retag "$tag"
  stead project apply demo compose.yaml &
  cli=$!
  while [ -e "/proc/$cli" ]; do
    [[ $(api 'changes?job=demo') =~ \"running\",\"Text\":\"([^\"]+) ]] || continue
    phase=${BASH_REMATCH[1]}
    [ -z "${seen[$phase]:-}" ] || continue
    seen[$phase]=1
    echo "killing the $victim: $phase" >&2
    if [ "$victim" = agent ]; then restart_agent KILL; else kill -KILL "$cli" || true; fi
    break
  done
  code=0
  wait "$cli" || code=$?
  eventually is_idle

  status=$(last_change)
  case "$* $status" in
    *' good applied') current=$tag starts+=" $tag" ;;
    agent*refused | agent*rolled-back) ((code != 0)) ;;
    *) is "$status" 'a complete change or a complete rollback' ;;
  esac
  eventually has "$current on $starts$rows"
  prints "demo:$current\"" stead project show demo compose.yaml
done
((${#seen[@]} >= 3))
