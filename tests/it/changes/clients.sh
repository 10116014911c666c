# shellcheck shell=bash
# While clients can reach a working service, a rollback returns only the code.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0 '! grep -q broken /data/rows || exit 1'
release 2.0.0 'echo migrated >>/data/rows; exit 1'
release 3.0.0 'echo broken >>/data/rows; exit 1'
define 1.0.0
edit '.services.front = {image: "bb:1", init: true, command: "httpd -f", ports: ["127.0.0.1:8080:80"]}'
rows() { is "$(value VERSION) $(inside 'uniq /data/rows' | xargs)" "$1"; }
offer() { api "changes?job=$APP" | jq ".[0] | $1"; }
compose up -d
write one

retag 2.0.0
exits 1 'but the data stays as it is.*stead undo -to 1 demo' compose up -d
rows '1.0.0 one migrated'
is "$(offer .IsDown)" false
stead undo -yes -to 1 demo
rows '1.0.0 one'

write two
retag 3.0.0
exits 1 'is down.*stead undo -to [0-9]+ demo.*the writes since 20' compose up -d
is "$(offer .IsDown)" true
alerted 'is down'
stead undo -yes -to "$(offer .Offer.Version)" demo
rows '1.0.0 one two'
