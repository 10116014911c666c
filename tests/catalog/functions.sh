# shellcheck shell=bash
# Functions of the catalog's scenarios, which tests/differential/run.sh runs.
set -Eeo pipefail
trap 'echo "failed at line $LINENO: $BASH_COMMAND" >&2' ERR

# Fails unless the command fails with this text, and prints its output.
refused() {
  local output
  if output=$("${@:2}" 2>&1); then echo "succeeded: ${*:2}" >&2; return 1; fi
  echo "$output"
  grep -qF -- "$1" <<<"$output"
}

digest_of() { stead app install -dry-run "$@" | sed -n 's/^Digest: //p'; }
accept() { stead app install -accept="$(digest_of "$@")" "$@"; }
password_of() { stead app notes "$1" | sed -n 's/^ADMIN_PASSWORD *= //p'; }

# Requests a URL through the ingress.
web() { curl --silent --fail --insecure --connect-to ::192.168.77.2: "$@"; }
