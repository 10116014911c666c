# shellcheck shell=bash
# Another app has the database, is being updated, or delays a backup.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
for tag in 1.0.0 2.0.0 latest; do release "$tag"; done
release 3.0.0 "$CRASH"
define latest
edit '.networks.default = {name: "backend", external: true}'
jq '.name = "db" | .services.web += {"x-stead-auto-update-observe": "15s",
  "x-stead-backup-dump": "touch /tmp/dumping; until [ -e /tmp/done ]; do sleep 1; done; echo rows"}' compose.yaml | stead project apply db -
APP=db inside 'echo 16 >/data/PG_VERSION'
compose up -d

VERSION=next release latest
stead job upgrade -detach db
exits 0 'Waiting for the update of db' stead app update demo
is "$(value VERSION)" next

retag 3.0.0
exits 1 'db_data: no snapshot.*another app serves this database' compose up -d -no-rollback
stead backup init -no-backup "$WORK/repository"
stead backup run >"$WORK/backup" 2>&1 &
APP=db eventually inside 'test -e /tmp/dumping'
exits 0 'db_data .*another app serves this database' stead undo -yes demo
has 'next on latest next'
APP=db inside 'touch /tmp/done'
wait $! && false
grep 'ran during the backup' "$WORK/backup"
