# shellcheck shell=bash
# Arguments: restart|down good|bad FIRST STRIDE. Interrupts one change at each of the leader's writes FIRST, FIRST + STRIDE and so on,
# until a change has fewer. strace counts the syncs of the Raft log.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# timeout: 1100
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
fault=$1 kind=$2 command=:
[ "$kind" = good ] || command=$CRASH
release 1
define 1
apply
current=1 starts=1 rows='' interrupted=0

# Usage: trace ACTION. A signal arrives when the entry is in the file, and before anything acts on it.
trace() {
  local thread
  thread=$(grep -lx raft-log "/proc/$(<"$WORK/agent.pid")"/task/*/comm | cut -d/ -f5)
  strace -p "$thread" -o "$WORK/syncs" -e trace=fsync,fdatasync -e "inject=fsync,fdatasync:$1:when=$number" 2>/dev/null &
  tracer=$!
  eventually grep -qE 'TracerPid:\s*[1-9]' "/proc/$thread/status"
}
is_reached() { (($(grep -c sync "$WORK/syncs" || true) >= number)); }
is_settled() { api "changes?job=$APP" | jq -e 'all(.Status != "running")' >/dev/null; }
containers() { api "job/$APP/allocations" | jq '[.[] | select(.ClientStatus | IN("pending", "running"))] | length'; }

for ((number = $3, tag = 2; ; number += $4, tag++)); do
  write "row$tag"
  rows+=" row$tag"
  release "$tag" "$command"
  retag "$tag"
  if [ "$fault" = restart ]; then trace signal=KILL; else trace delay_exit=500000; fi
  apply &
  cli=$!
  while [ -e "/proc/$cli" ] && ! is_reached; do sleep 0.02; done
  is_reached || break
  interrupted=$((interrupted + 1))
  echo "$fault at write $number" >&2
  is_down=false
  if [ "$fault" = restart ]; then
    eventually test ! -e "/proc/$(<"$WORK/agent.pid")"
    start_agent
  elif compose -p "$APP" down 2>"$WORK/down"; then
    is_down=true
  else
    cat "$WORK/down" >&2
    grep -q 'locked by' "$WORK/down"
  fi
  kill "$tracer" 2>/dev/null || true
  code=0
  wait "$cli" || code=$?
  eventually is_settled

  # A `down` can meet the lock between its stop and its removal of the job.
  if [ "$fault" = down ] && ! $is_down && [ "$(api "job/$APP" | jq .Stop)" = true ]; then
    compose -p "$APP" down
    is_down=true
  fi
  if $is_down; then
    # No step of the change starts the app again, and the undo or the start finds every row.
    eventually prints '^0$' containers
    retag "$current"
    if prints "demo:$tag\"" stead project show demo compose.yaml; then stead undo -yes demo; else apply; fi
  elif prints "demo:$tag\"" stead project show demo compose.yaml; then
    is "$kind $(last_change)" 'good applied'
    current=$tag starts+=" $tag"
  else
    ((code != 0))
  fi
  eventually has "$current on $starts$rows"
  is "$(api operations)" '[]'
done
kill "$tracer" 2>/dev/null || true
echo "interrupted $interrupted changes" >&2
((interrupted >= 2))
