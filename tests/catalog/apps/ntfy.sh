# shellcheck shell=bash source-path=SCRIPTDIR
# ntfy keeps its messages.
# programs: ntfy-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

write() { api /topic -u "admin:$(password_of ntfy)" -d "$1"; }
records() { api '/topic/json?poll=1' -u "admin:$(password_of ntfy)"; }
version() { compose -p ntfy exec -T ntfy ntfy --help; }

lifecycle "$(bash "$HARNESS/../catalog/layout.sh" ntfy files)"
