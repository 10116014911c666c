# shellcheck shell=bash source-path=SCRIPTDIR
# A smaller volume is a good copy. Only a loss of many lasting files keeps the earlier copy and sends a notice.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

mkdir -p a/{photos,db,work/{cache,inbox}}
for n in {1..30}; do for dir in photos work/cache work/inbox; do seq "$n" 999 >"a/$dir/$n"; done; done
sql() { sqlite3 a/db/app.db "$@"; }
sql '.dbconfig no_ckpt_on_close on' 'pragma journal_mode=wal' 'pragma synchronous=off' 'create table t (n)' \
  "$(printf 'insert into t values (%s);' {1..600})"
[ -s a/db/app.db-wal ]
app a 'volumes: [./photos:/p, ./db:/d, ./work:/w]'
init_alerts
init_backups
stead backup run

sql 'insert into t values (0)'
rm a/work/*/*
exits 0 stead backup run
not_said warning
said '3 volumes, 1 file'
whole=$(newest_backup)
exits 0 stead backup restore -yes -volume "$PWD/a/db"
not_said ^Warnings
[ "$(sql 'select count(*) from t')" = 601 ]
[ -z "$(alerts)" ]

rm a/photos/{1..25}
exits 0 stead backup run
said 'photos of a has lost 25 of its 30 files'
not_said 'restore|accept'
exits 0 stead backup run
not_said warning
stead backup prune
exits 0 stead backup restore -job a -dry-run
said "photos .* has 18 KiB in backup $(newest_backup) of 20.* had 112 KiB in backup $whole of 20"
[ "$(alerts | wc -l)" = 1 ]

# stead's own return to a smaller state is no loss.
small=$(newest_backup)
stead backup restore -yes -backup "$whole" -job a
[ -e a/photos/1 ]
stead backup run
stead backup restore -yes -no-trash -backup "$small" -job a
exits 0 stead backup run
not_said warning
stead backup accept "$PWD/a/photos"
stead backup run
stead backup prune
[ "$(stead backup list -json | jq length)" = 1 ]

# Data that backups cannot save is named once, and fails nothing.
mkdir -p /run/media/usb
app b 'volumes: [/run/media/usb:/u]'
exits 0 stead backup run
said 'usb of b is not covered'
exits 0 stead backup run
said 'not covered: /run/media/usb'
not_said warning
[ "$(alerts | wc -l)" = 2 ]
