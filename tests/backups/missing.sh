# shellcheck shell=bash source-path=SCRIPTDIR
# Missing files return without touching others. A database's files go together.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

# Leaves the change in the log, as an app that is killed does.
sql() { sqlite3 data/app.db '.dbconfig no_ckpt_on_close on' "$@" | tail -n 1; }
rows() { sql 'select group_concat(name) from notes'; }
restore() { stead backup restore -volume "$PWD/data" "$@"; }
init_backups
mkdir -p data/{photos,pg/base}
tee data/photos/{lost,edited} data/pg/{PG_VERSION,base/dropped} <<<old
sqlite3 data/app.db 'pragma journal_mode = wal' "create table notes as select 'a' as name"
app a "volumes: ['$PWD/data:/data']"
stead backup run

sql "delete from notes"
restore -yes -path app.db
[ "$(rows)" = a ]
sql "insert into notes values ('b')"
stead backup run
sqlite3 data/app.db "insert into notes values ('c')"

rm data/photos/lost data/pg/base/dropped
tee data/photos/{edited,newer} <<<new
exits 0 restore -dry-run -path photos
said '1 added, 1 changed, 1 removed'
said '1 file that no backup holds.*-missing'
exits 0 restore -dry-run -missing
said '1 added, 0 changed, 0 removed'
said 'skipped: .*app.db-wal.*/pg'
not_said 'no backup holds'
restore -yes -missing
[ "$(cat data/photos/{lost,edited,newer} | xargs) $(rows)" = 'old new new a,b,c' ]
[ ! -e data/pg/base/dropped ]

restore -yes -path app.db
[ "$(rows)" = a,b ]
stead undo -yes a
[ "$(rows) $(<data/photos/newer)" = 'a,b,c new' ]

rm -r data/app.db* data/pg
restore -yes -missing
[ "$(rows) $(<data/pg/base/dropped)" = 'a,b old' ]

# An undo leaves the files that were added to a restored folder.
for flags in -missing '-missing -path photos'; do
  rm -r data/photos
  # shellcheck disable=SC2086
  restore -yes $flags
  echo new >data/photos/later
  stead undo -yes a
  [ "$(echo data/photos/*)" = data/photos/later ]
done
stead undo -yes a
[ "$(cat data/photos/{lost,later} | xargs)" = 'old new' ]
