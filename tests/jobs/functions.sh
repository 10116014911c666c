# shellcheck shell=bash source-path=SCRIPTDIR
# Functions of the scenarios about jobs, which tests/differential/run.sh runs.
# shellcheck source=../drivers/functions.sh
. "$HARNESS/../drivers/functions.sh"

# Like `submit`, and waits for the deployment.
deploy() {
  job "$1" "$2" "$3" "${4:-}" "update { min_healthy_time = \"1ms\" }"$'\n'"${5:-}"
  stead job run "$1.hcl" 2>&1
}

# Usage: lacks PATTERN COMMAND...
lacks() {
  local output
  output=$("${@:2}" 2>&1) || true
  ! grep -iE -- "$1" <<<"$output" >&2
}

# Prints a block with one line for each further argument: block HEADER LINE...
block() { printf '%s\n' "$1 {" "${@:2}" '}'; }

api() { curl -fsS "$STEAD_ADDR/v1/$1"; }
