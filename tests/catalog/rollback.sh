# shellcheck shell=bash source-path=SCRIPTDIR
# A failed update of an app also undoes what the new version wrote to its database.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

mkdir apps
echo '[{"id": "shop"}]' >index.json
cat >apps/shop.yaml <<'END'
x-stead-app: {name: Shop, update: {db: "off"}}
services:
  web: {image: "127.0.0.1:5000/app", init: true, depends_on: {db: {condition: service_healthy}}}
  db:
    image: bb:1
    init: true
    command: sh -c 'touch /data/kept; exec nc -ll -p 1 -e touch /data/migrated'
    volumes: [db:/data]
    healthcheck: {test: netstat -ltn | grep ':1 ', interval: 1s}
volumes: {db: {}}
END
busybox httpd -f -p 127.0.0.1:5000 &
push 'sleep 999'
eventually stead app index add own http://127.0.0.1:5000
accept own/shop
push 'nc db 1; sleep 3; exit 1'
refused 'back' stead job upgrade shop
prints migrated find "$WORK/data" -name migrated
[ "$(compose -p shop exec -T db ls /data)" = kept ]

# A revert to the version that a restore has replaced brings back its image. Other reverts keep theirs.
runs() { eventually prints "sleep $1" compose -p shop exec -T web ps; }
stead backup init "$WORK/backups"
push 'sleep 777'
stead job upgrade shop
stead project env shop A=b
replaced=$(stead app status -t '{{.Version.Number}}' shop)
stead backup restore -yes -job shop
stead project revert shop 1
runs 999
stead project revert shop "$replaced"
runs 777
