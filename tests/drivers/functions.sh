# shellcheck shell=bash
# Functions of the driver scenarios.
set -eE
trap 'echo "${BASH_SOURCE[0]##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR

# Usage: job NAME DRIVER CONFIG [TASK] [GROUP]. Writes NAME.hcl.
job() {
  printf 'job "%s" {\ngroup "g" {\n%s\ntask "t" {\ndriver = "%s"\nconfig {\n%s\n}\n%s\n}\n}\n}\n' \
    "$1" "${5:-}" "$2" "$3" "${4:-}" >"$1.hcl"
}
submit() { job "$@" && stead job run -detach "$1.hcl" 2>&1; }
checked() { job check "$@" && stead job check check.hcl 2>&1; }
alloc() { curl -sS "$STEAD_ADDR/v1/job/$1/allocations" | jq -r "max_by(.CreateIndex) | $2"; }
events() { alloc "$1" '.TaskStates.t.Events[]?.DisplayMessage'; }
logs() { stead alloc logs "$(alloc "$1" .ID)"; }
inside() { stead alloc exec -i=false -t=false -job "$1" sh -c "$2" 2>&1; }
attributes() { stead node status -self -verbose; }

# Usage: shows PATTERN COMMAND...
shows() {
  local output
  output=$("${@:2}" 2>&1) || true
  grep -qE -- "$1" <<<"$output" || { echo "expected /$1/ in: $output" >&2 && false; }
}

stop() {
  stead job stop -detach "$1"
  eventually prints 'complete|failed' alloc "$1" .ClientStatus
}

configure() {
  echo "$1" >"$WORK/scenario.hcl"
  restart_agent KILL
}

# Usage: is_restored JOB FILE. Checks that a backup of the job has the file.
is_restored() {
  cp "$2" expected
  stead backup init -no-backup "$WORK/backups"
  stead backup run
  echo changed >>"$2"
  stead backup restore -yes -job "$1"
  cmp expected "$2"
}
