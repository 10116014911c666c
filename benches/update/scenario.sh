# shellcheck shell=bash
# One engine's rounds of run.sh. The app inserts a row five times a second.
set -eo pipefail
programs=$(mktemp -d)
chmod 755 "$programs"
{ type -P sqlite3; ldd "$(type -P sqlite3)" | grep -o '/[^ ]*'; } | xargs cp --parents -t "$programs"
for tag in 0 1 2 3; do image "media:$tag" "{\"Env\": [\"PATH=/bin:/usr/bin\", \"VERSION=$tag\"]}" "$programs"; done
mkdir config library
sqlite3 config/app.db 'create table rows (data); insert into rows select randomblob(1000000) from generate_series(1, 200)'
for number in $(seq 1000); do fallocate -l 10MB "library/$number.mkv"; done
cat >compose.yaml <<'END'
services:
  web:
    image: media:${TAG}
    init: true
    ports: ["8080:80"]
    volumes: ["./config:/config", "./library:/library"]
    tmpfs: [/www]
    command:
      - sh
      - -c
      - echo $$VERSION >/www/index.html; httpd -h /www; while sleep 0.2; do sqlite3 /config/app.db 'insert into rows values (1)'; done
END
url=http://192.168.77.2:8080 domain=()
if [ "$ENGINE" = stead ]; then url=https://192.168.77.2 domain=(-domain web=media.internal); fi
TAG=0 compose up -d "${domain[@]}" >&2
sync

for tag in 1 2 3; do
  before=$(du -sxm "$WORK" | cut -f1)
  rm -f "$WORK/visiting"
  python3 "$(dirname "$0")/visit.py" "$url" media.internal "$WORK/visiting" >"$WORK/result" &
  eventually test -e "$WORK/visiting"
  TAG=$tag compose up -d >&2
  sleep 3
  rm "$WORK/visiting"
  wait $!
  echo "$ENGINE: $(<"$WORK/result"), $(($(du -sxm "$WORK" | cut -f1) - before)) MiB added"
  grep -q "version $tag" "$WORK/result"
done
