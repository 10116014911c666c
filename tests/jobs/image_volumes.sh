#!/usr/bin/env bash
# A `VOLUME` path follows its image until the task changes it.
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

mkdir -p files/www
for release in 1 2 3; do
  echo "release $release" >files/www/page
  image "site:$release" '{"Volumes": {"/www": {}, "/data": {}}, "StopSignal": "SIGKILL"}' files
done
config() { printf '%s\n' "image = \"site:$1\"" 'args = ["sleep", "999"]' 'volumes = ["local/conf:/www/conf"]'; }
template=$(block template 'destination = "local/conf"' 'data = "text"')
release() { deploy site docker "$(config "$1")" "$template"; }
canary() {
  job site docker "$(config "$1")" "$template" "$(block update 'canary = 1' 'auto_promote = true' 'min_healthy_time = "1ms"')"
  stead job run site.hcl
}
serves() { shows "release $1" inside site 'cat /www/page'; }
content() { stead node status -self -json | jq -r '[.Attributes | to_entries[] | select(.key | test("image_volume")).value] | join(",")'; }
is_gone() { eventually prints '^0$' eval 'api "volumes?type=host&namespace=*" | jq length'; }

release 1
inside site 'chown -R nobody /www/page'
lacks volume release 2
serves 2
eventually prints '^empty$' content
shows 'has saved nothing' canary 3
serves 3
is_gone

# Unchanged files do not outlive a purge, also of a job that was stopped before a restart.
release 1
stop site
restart_agent KILL
stead job stop -purge -detach site
is_gone
lacks 'image-' stead trash list

# A volume of version 0.3.0 has no record of its image. Data in one path does not freeze the other.
release 1
rm "$WORK"/data/host_volumes/*/image.json
stead alloc restart "$(alloc site .ID)"
eventually inside site 'echo row >/data/db'
eventually prints '^$' content
shows 'keeps the files in /data from' release 2
serves 2
shows 'a canary would lack its data' canary 3

# A restored path still follows its image.
stead backup init -no-backup "$WORK/backups"
stead backup run
inside site 'echo spoiled >/www/page'
stead backup restore -yes -job site
release 1
serves 1

inside site 'echo upload >/www/photo'
eventually prints '^/www$' content
shows "has data in \"/www\", so volume .* may hide the new image's files" release 3
eventually shows "keeps the files in .*/www.* from before the new image" stead job status site
stop site
stead job stop -purge -detach site
stead system gc
release 3
shows '^row upload$' inside site 'cat /data/db /www/photo | xargs'
