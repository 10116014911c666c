# shellcheck shell=bash source-path=SCRIPTDIR
# Restores keep today's access, name their risks, and keep data together with the code that wrote it.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

deploy() {
  echo "services: {app: {image: 'wiki:$1', pull_policy: never, init: true, expose: [80], volumes: ['data:/data']}}
volumes: {data: }
${2:-}" >wiki.yaml
  stead project apply -yes wiki wiki.yaml
}
job_has() { stead job inspect wiki | grep -F -- "$1"; }
is_deployed() { stead job status wiki | grep "^Status *= successful"; }
operation() { curl -s "$STEAD_ADDR/v1/backup/operation" | jq -er "$1"; }
for n in 1 2; do
  image "wiki:$n" "{\"Cmd\": [\"sh\", \"-c\", \"echo $n >>/data/starts; exec httpd -f\"]}"
done
init_backups
deploy 1
stead backup run
first=$(newest_backup)
stead operator snapshot save first.snap
deploy 2 'x-stead-login: true'
stead project domain -yes -detach wiki app=wiki.localhost
eventually is_deployed
stead backup run

exits 0 stead backup restore -dry-run -old-access -job wiki -backup "$first"
not_said "keeps today's"
exits 0 stead backup restore -yes -job wiki -backup "$first"
not_said 'risk:'
job_has wiki:1
job_has ingress=wiki.localhost
job_has ingress.login=true
curl -s "$STEAD_ADDR/v1/project/wiki" | grep wiki.localhost
exits 0 stead app status wiki
said 'wiki.localhost.*needs a login'

exits 0 stead backup restore -dry-run -volume wiki_data
said 'risk: .*older code'
stead trash restore -yes "$(operation .ID)"
job_has wiki:2
inside wiki 'sort -c /data/starts'
curl -s "$STEAD_ADDR/v1/project/wiki/versions" | jq -e '.[0].Note | startswith("Restored from the trash")'

# The caller disconnects while the leader opens the repository.
last=$(operation .ID)
has_worker() { pgrep -f __backup >/dev/null; }
while has_worker; do sleep 0.1; done
curl -s -X PUT -d '{"Volume": "wiki_data"}' "$STEAD_ADDR/v1/backup/restore" &
until has_worker || ! kill -0 $!; do :; done
kill $! || true
eventually operation ".ID != \"$last\" and (.Summary | startswith(\"Restored from backup\"))"

exits 0 stead operator snapshot restore first.snap
said 'risk: job wiki: .*older code'
job_has '"Stop": true'
deploy 2
inside wiki 'sort -c /data/starts'
