# shellcheck shell=bash
# Upgrades three servers of 0.3.0 under load. Then uses the project, backup, trash entry and standby copy of that release.
. "$REPO/tests/remote/lab.sh"
for number in 1 2 3; do server "server$number" "$number"; done
# Runs the installed version.
cli() { on server1 stead "$@"; }
compose() { cli compose -f "/srv/$1/compose.yaml" "${@:2}"; }
inside() { cli compose -p "$1" exec -T web sh -ec "$2"; }
has_rows() { eventually prints "^$2\$" inside "$1" 'xargs </data/rows'; }
has_word() { eventually prints "^WORD=$1\$" inside notes env; }
has_grown() { cli operator autopilot health -json | jq -e '.Healthy and (.Voters | length) == 3'; }
starts() { cli operator api /v1/job/notes/allocations | jq -ce '.[] | select(.ClientStatus == "running") | [.ID, .TaskStates[].StartedAt]'; }
standby() { cli job standby -json notes | jq -er ".[0] | $1"; }
is_copied_since() { standby ".Status == \"current\" and .AgeMillis < $(((SECONDS - $1 - 1) * 1000))"; }
# visit NUMBER QUERY [CURL_OPTION...]
visit() { on laptop curl -fsSk -m 30 -o /dev/null --resolve "notes.test:443:10.0.0.$1" "${@:3}" "https://notes.test/rows?$2"; }

for name in notes gone; do
  mkdir server1/srv/$name
  echo WORD=first >server1/srv/$name/.env
  cat >server1/srv/$name/compose.yaml <<'END'
volumes: {data: {}}
services:
  web:
    image: site:1
    init: true
    restart: always
    expose: [80]
    command: [httpd, -f, -h, /data]
    environment: {WORD: "${WORD}"}
    volumes: ["data:/data"]
END
done
printf 'x-stead-standby: true\nx-stead-standby-interval: 5s\n' >>server1/srv/notes/compose.yaml
ARCHIVE=site.tar image_archive site:1

ln -f released laptop/bin/stead
exits 0 'has stead 0.3.0' stead setup -host server1
eventually cli image load "$WORK/site.tar"
compose notes up -domain web=notes.test
inside notes 'echo saved >/data/rows'
compose gone up
inside gone 'echo deleted >/data/rows'
compose gone down -volumes
entry=$(cli trash list -json | jq -er '.[] | select(.Name == "gone_data").ID')
for host in server2 server3; do
  exits 0 'has stead 0.3.0' stead setup -host $host -server -client -grow -join ssh://server1
  eventually on $host stead image load "$WORK/site.tar"
done
eventually has_grown
cli backup init -schedule off "$WORK/backups"
inside notes 'echo copied >>/data/rows'
eventually is_copied_since $SECONDS
copy=$(standby .ID)
started=$(starts)

# Each server gets requests over new and reused connections, and the cluster gets writes.
load_deadline=$((SECONDS + 900))
is_loading() { [ ! -e stop ] && ((SECONDS < load_deadline)); }
request() {
  while is_loading; do visit "$1" '[1-20]' "$2" --rate 10/s -w '%{http_code} %{exitcode}\n' || true; done >>responses
}
put() { on "$1" stead var put -force "count/$2" a=b >/dev/null; }
write() {
  local count=0
  while is_loading; do
    count=$((count + 1))
    # At any time, one of these two servers is running.
    put server1 $count || put server2 $count
    sleep 1
  done
  [ "$(cli var list -out json count/ | jq length)" = $count ]
}
write &
clients=($!)
for number in 1 2 3; do
  eventually visit $number ready
  for protocol in --http1.1 --http2; do
    request $number $protocol &
    clients+=($!)
  done
done

ln -f stead laptop/bin/stead
exits 0 'Upgrading .*leader' stead setup -cluster -host server1,server2,server3
for host in server1 server2 server3; do runs $host stead; done
# The load has lasted for the whole upgrade.
is_loading
touch stop
for client in "${clients[@]}"; do wait "$client"; done
sort responses | uniq -c
[ "$(sort -u responses)" = '200 0' ]
[ "$(starts)" = "$started" ]

echo '--- The unchanged project restarts nothing'
compose notes up
[ "$(starts)" = "$started" ]

echo '--- The standby copy is continued, and takes over'
inside notes 'echo upgraded >>/data/rows'
eventually is_copied_since $SECONDS
[ "$(standby .ID)" = "$copy" ]
exits 0 'Failed over to server[23]; nothing was lost' cli job failover -yes notes
has_rows notes 'saved copied upgraded'

echo '--- The project is changed, and the change is undone'
cli app env -yes notes WORD=second
has_word second
cli undo -yes notes
has_word first
has_rows notes 'saved copied upgraded'

echo '--- The trash returns the deleted volume'
cli trash restore -yes "$entry"
compose gone up
has_rows gone deleted

echo '--- The backup is restored, and its repository takes another one'
cli backup restore -yes -job notes
has_rows notes saved
cli backup run
cli backup check -percent 100
for number in 1 2 3; do eventually visit $number restored; done
