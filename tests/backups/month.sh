# shellcheck shell=bash source-path=SCRIPTDIR
# Real programs write through 30 scheduled backups and routine work. Nothing raises an alert or a warning, and a rebuild
# has every record.
# programs: gitea
# timeout: 1500
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

init_alerts
init_backups
postgres_image
bash "$HARNESS/../catalog/image.sh" gitea "$ARCHIVE" "$(command -v gitea)"
stead image load "$ARCHIVE"
stead app install -domain git.internal gitea
login=owner:$(password_of gitea)
gitea_api() { web -u "$login" "https://git.internal/api/v1/$1" "${@:2}"; }
eventually gitea_api user/repos --json '{"name": "diary"}'
app shop 'image: "postgres:17-alpine", command: null, stop_signal: SIGINT, environment: {POSTGRES_USER: shop}, restart: always,
  volumes: [db:/var/lib/postgresql/data], healthcheck: {test: pg_isready, interval: 1s, start_period: 1m},
  x-stead-backup-dump: pg_dumpall -U shop' 'volumes: {db: }'
pg() { compose -p shop exec -T app psql -U shop -Atc "$1"; }
pg 'create table days (n int); create table scratch as select generate_series(1, 20000) as n'

# One connection stays open and keeps writing, so the log grows until a clean stop removes it.
mkdir tools
ldd /usr/bin/{sqlite3,s6-log} | grep -o '/[^ :]*' | sort -u | xargs cp --parents -L -t tools
cat >tools/run.sh <<'END'
rm -f /tmp/stop
httpd -p 80
trap 'touch /tmp/stop; wait; exit 0' TERM
{
  echo 'pragma busy_timeout=60000; pragma journal_mode=wal; create table if not exists ticks (n); create table if not exists days (n);'
  until [ -e /tmp/stop ]; do echo 'insert into ticks values (1);'; usleep 50000; done
} | /usr/bin/sqlite3 /data/notes.db &
wait
END
busybox httpd -f -p 127.0.0.1:5000 &
push 'exec sh /run.sh 0' tools
mkdir notes
cat >notes/compose.yaml <<'END'
x-stead-sleep-after: 24h
services:
  app:
    image: 127.0.0.1:5000/app
    restart: always
    volumes: [./data:/data]
    x-stead-auto-update: notify
    x-stead-auto-update-observe: 1s
END
notes_up() { compose -f notes/compose.yaml up -domain app:80=notes.internal; }
notes_up
lite() { compose -p notes exec -T app /usr/bin/sqlite3 -cmd '.timeout 60000' /data/notes.db "$1"; }
image scanner:1 '{}' tools
app scanner 'image: "scanner:1", restart: always, volumes: [./new:/new, ./archive:/archive, ./state:/state],
  command: [sh, -c, "while seq 200; do sleep 0.5; done | /usr/bin/s6-log n20 s4096 /state/log"]'

backup_status() { curl -s "$STEAD_ADDR/v1/backup/status" | jq -ce "$1"; }
last_run() { backup_status ".LastRun | $1"; }
scheduled_backup() {
  local before
  before=$(last_run '.ID // ""')
  stead backup configure -schedule "$(date -d '2 seconds' +%-S) * * * * * *" >/dev/null
  eventually backup_status ".Running != null or (.LastRun.ID // \"\") != $before"
  stead backup configure -schedule off >/dev/null
  until last_run "select(. != null and .ID != $before)"; do sleep 0.3; done
  last_run '.Scheduled and .Status == "succeeded" and (.Warnings | length) == 0'
  stead backup status -exit-code >said
  not_said warning
  alerts | diff /dev/null -
}

for day in {1..30}; do
  eventually pg "insert into days values ($day); update scratch set n = n + 1"
  eventually lite "insert into days values ($day)"
  eventually gitea_api repos/owner/diary/issues -o /dev/null --json "{\"title\": \"day $day\"}"
  inside scanner "find /new -type f -exec mv {} /archive ';'"
  if ((day % 2)); then inside scanner "for n in \$(seq $day); do seq 999 >/new/$day-\$n; done"; fi
  case $day in
    3 | 17) stead job sleep notes ;;
    5 | 19) for name in notes shop gitea; do stead project restart $name; done ;;
    7 | 21) push "exec sh /run.sh $day" tools && stead job upgrade notes ;;
    9 | 23) for name in notes shop; do compose -f $name/compose.yaml down; done ;;
    11 | 25) pg 'vacuum full scratch' && pg checkpoint && inside scanner 'rm -f /state/log/@*' ;;
    13) restart_agent TERM ;;
  esac
  scheduled_backup
  case $day in
    3 | 17) stead job wake notes ;;
    9 | 23) notes_up && compose -f shop/compose.yaml up ;;
    15) pg 'delete from days' && stead backup restore -yes -job shop ;;
    7 | 14 | 28) stead backup prune && stead backup check ;;
  esac
done
grep -E 'WARN|ERROR' "$WORK/engine.log" >said || true
not_said 'backup|trash|update'

lose_host
rm -r notes shop scanner
exits 0 rebuild
not_said 'warning|import the dump'
start_agent
eventually prints '^30$' pg 'select count(distinct n) from days'
eventually prints '^30$' lite 'select count(distinct n) from days'
prints '^ok$' lite 'pragma integrity_check'
eventually prints '"open_issues_count":30,' gitea_api repos/owner/diary
[ "$(find scanner/{new,archive} -type f | wc -l)" = 225 ]
