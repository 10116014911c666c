# shellcheck shell=bash
# Shared by the scripts of this directory, which tests/differential/run.sh runs in its namespaces.
set -eEo pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
export CHECKPOINT_DISABLE=1

# Usage: exits CODE COMMAND... Leaves the output in $output.
exits() {
  local code=0
  output=$("${@:2}" 2>&1) || code=$?
  printf '$ %s\n%s\n' "${*:2}" "$output" >&2
  [ $code = "$1" ]
}

said() { grep -qF -- "$1" <<<"$output"; }

same() { diff <(echo "$1") <(echo "$2") >&2; }

put() { curl -sS --fail-with-body -X PUT "$1" --data-binary "$2" >&2; }
