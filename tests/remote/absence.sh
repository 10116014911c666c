# shellcheck shell=bash disable=SC2016
# One of three nodes is away for a short time. Its apps run and can be undone afterwards, and the owner gets one alert each time.
. "$REPO/tests/remote/lab.sh"
for number in 1 2 3; do
  server "host$number" "$number"
  install -D {,"host$number"}/etc/ssl/certs/ca-certificates.crt
  printf 'plugin "docker" {\n  config {\n    volumes { enabled = true }\n  }\n}\n' >"host$number/etc/stead/own.hcl"
done
exits 0 'has stead' stead setup -host host1
token=$(on host1 stead operator join-token -listen 10.0.0.1 2>/dev/null | tail -n 1)
for host in host2 host3; do on "$host" "$WORK/stead" setup -yes -server -client -grow -join 10.0.0.1 -token "$token"; done
printf '#!/bin/sh\njq -c . >>%s/alerts; printf "Content-Type: text/plain\\r\\n\\r\\nok"\n' "$WORK" | install -D /dev/stdin www/cgi-bin/alert
on laptop busybox httpd -p 10.0.0.100:80 -h "$WORK/www"
on host1 stead alert add webhook http://10.0.0.100/cgi-bin/alert
: >alerts
trap 'cat "$WORK/alerts"' EXIT

for tag in 1 2; do
  ARCHIVE=bb.tar image_archive "bb:$tag" "{\"Labels\": {\"tag\": \"$tag\"}}"
  eventually on host3 stead image load "$WORK/bb.tar"
done
mkdir -p host3/srv/{wiki,notes,rows}
echo one >host3/srv/wiki/settings
service="services: {web: {image: 'bb:1', init: true, restart: always, command: sleep 9999, volumes: ['data:/data'"
printf '%s]}}\nvolumes: {data: {}}\n' "$service" >host3/srv/notes/compose.yaml
printf "%s, './settings:/settings:ro']}}\nvolumes: {data: {}}\n%b" "$service" \
  'x-stead-standby: host3\nx-stead-failover: auto\nx-stead-standby-interval: 5s\n' >host3/srv/wiki/compose.yaml
on host3 bash -e <<'END'
for app in notes wiki; do stead compose -f /srv/$app/compose.yaml up </dev/null; done
stead compose -p wiki exec -T web sh -c 'echo before >/data/row' </dev/null
sed -i s/bb:1/bb:2/ /srv/wiki/compose.yaml
stead compose -f /srv/wiki/compose.yaml up </dev/null
stead compose -p wiki exec -T web sh -c 'echo after >/data/row' </dev/null
others=$(stead node status -json | jq -r '.[] | select(.Name != "host3").ID')
for id in $others; do stead node eligibility -disable "$id"; done
stead job run - <<'JOB'
job "rows" {
  update { min_healthy_time = "1s" }
  group "g" {
    task "t" {
      driver = "docker"
      config {
        image   = "bb:1"
        init    = true
        args    = ["sh", "-c", "while sleep 1; do date +%s >/data/time; done"]
        volumes = ["/srv/rows:/data"]
      }
    }
  }
}
JOB
for id in $others; do stead node eligibility -enable "$id"; done
END
eventually prints current on host1 stead job standby

writes() { [ "$(<host3/srv/rows/time)" -ge $((EPOCHSECONDS - 2)) ] && prints ' run +running' on host1 stead job allocs rows; }
has_alerts() { [ "$(jq -r ".Alerts[].State" alerts | xargs)" = "$1" ]; }
# away STATES: stops the node for longer than the grace of a failed placement.
away() {
  on host3 sh -ec 'touch /run/stopping; systemctl stop stead'
  eventually has_alerts "$1"
  eventually prints 'host3 .*down' on host1 stead node status
  exits 1 'cannot be placed|unreachable' on host1 stead app start notes
  sleep 35
  on host3 sh -ec 'rm /run/stopping; systemctl start stead'
  eventually has_alerts "$1 resolved"
  eventually writes
}
away firing
grep -F "Its apps: notes, rows." alerts
away 'firing resolved firing'

eventually prints 'with its data' on host1 stead undo -dry-run wiki
on host1 stead undo -yes wiki
[ "$(on host1 stead compose -p wiki exec -T web cat /data/row)" = before ]

eventually prints 'host3 .*current' on host1 stead job standby
echo two >host3/srv/wiki/settings
eventually grep 'An edit on host3 does not reach wiki' alerts
