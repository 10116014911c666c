# shellcheck shell=bash
# An undo returns to before the run that has migrated the data for an update.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
for tag in 1.0.0 2.0.0; do release "$tag"; done
define 1.0.0
run_web() { compose run --rm -T web sh -c "echo $1 >>/data/rows"; }
snapshots() { api "changes?job=$APP" | jq 'map(select(.Text | test("Took a snapshot"))) | length'; }
compose up -d
run_web one
is "$(snapshots)" 0

retag 2.0.0
container=$(compose ps -q web)
exits 0 'Took a snapshot' run_web migrated
run_web indexed
is "$(snapshots) $(compose ps -q web)" "1 $container"
compose up -d
has '2.0.0 on 1.0.0 2.0.0 one migrated indexed'
exits 0 'with its data' stead undo -yes demo
has '1.0.0 on 1.0.0 one'

# The command that the run names still works after a failed update and a corrected one.
release 3.0.0 'exit 1'
release 3.0.1
before=$(version)
retag 3.0.0
exits 0 "stead undo -to $before demo" run_web migrated
exits 1 'the data stays' compose up -d
retag 3.0.1
compose up -d -yes
stead undo -yes -to "$before" demo
has '1.0.0 on 1.0.0 one'
