# shellcheck shell=bash source-path=SCRIPTDIR
# Functions of the scenarios with user namespaces, which tests/differential/run.sh runs.
# shellcheck source=../catalog/functions.sh
. "$HARNESS/../catalog/functions.sh"

# Writes a project with the top-level key $1, and a service for each further argument `NAME: KEYS`.
project() {
  local service
  printf '%s\nservices:\n' "$1" >compose.yaml
  for service in "${@:2}"; do
    echo "  ${service%%:*}: {image: 'bb:1', command: sleep 9999, stop_signal: SIGKILL, ${service#*:}}" >>compose.yaml
  done
}

# Prints the host's ID of the root of a service.
root_of() { compose exec -T "$1" head -n 1 /proc/self/uid_map | awk '{ print $2 }'; }
is_remapped() { [ "$(root_of "$1")" -gt 65535 ]; }
has_host_users() { [ "$(root_of "$1")" = 0 ]; }
up() { compose up -d "$@" 2>&1 | tee "$WORK/printed"; }
printed() { grep -E -- "$1" "$WORK/printed"; }
