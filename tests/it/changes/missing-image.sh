# shellcheck shell=bash
# An image that cannot be pulled changes neither the record, the job nor the container.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
state() { version && api job/demo | jq .Version && inside 'cat /data/starts'; }
release 1.0.0
for command in apply 'compose up -d -take-over'; do
  read -ra words <<<"$command"
  define 1.0.0
  "${words[@]}"
  before=$(state)
  retag absent
  exits 1 'pull.*absent|absent.*pull' "${words[@]}"
  is "$(state)" "$before"
done
