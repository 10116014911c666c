# shellcheck shell=bash source-path=SCRIPTDIR
# Runs acceptance.sh on this host's kernel, as a scenario of tests/differential/run.sh.
# agent: bind_addr = "192.168.77.2"
# agent: addresses { http = "127.0.0.1" }
# agent: tls { rpc = true }
# agent: mesh { enabled = false }
set -eo pipefail

ok() { echo "$1"; "${@:2}" >&2; }
until_ok() { echo "$1"; eventually "${@:2}"; }

bash "$HARNESS/../user-namespaces/images.sh" "$WORK/images"
DATA_DIR=$WORK/data
# shellcheck source=acceptance.sh
. "$HARNESS/../user-namespaces/acceptance.sh"
