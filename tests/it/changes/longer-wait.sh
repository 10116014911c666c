# shellcheck shell=bash
# The owner can wait longer than a health check, and can turn the rollback off.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
release 2.0.0 '[ -e /data/migrated ] || { sleep 15; touch /data/migrated; }'
release 3.0.0 "$CRASH"
define 1.0.0
edit '.services.web.healthcheck = {test: "wget -qO- 127.0.0.1", interval: "1s", retries: 3}'
compose up -d

retag 2.0.0
exits 1 'restored with its data.*start_period.*-wait-timeout' compose up -d
has '1.0.0 on 1.0.0'
compose up -d -wait-timeout 120
has '2.0.0 on 1.0.0 2.0.0'

retag 3.0.0
exits 1 'The change stays' compose up -d -no-rollback
stead undo -yes demo
has '2.0.0 on 1.0.0 2.0.0'

APP=pasted
release 1.0.0
release 3.0.0 "$CRASH"
define 1.0.0
apply
retag 3.0.0
exits 1 'The change stays' apply -no-rollback
is "$(api "job/$APP" | jq -r '.TaskGroups[0].Tasks[0].Config.image')" "$REGISTRY/$APP:3.0.0"
