# shellcheck shell=bash
# The CLI deploys to the agent $1, which runs no changes. Its unfinished update and commit continue after the upgrade.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
new=$(realpath "$WORK/bin/stead")
ln -sf "$1" "$WORK/bin/stead"
restart_agent TERM
ln -sf "$new" "$WORK/bin/stead"

release 1.0.0
define 1.0.0
edit '.services.web += {"x-stead-auto-update": "minor", "x-stead-auto-update-min-age": "1d"}'
compose up
write a
mkdir "$WORK/site"
(
  cd "$WORK/site"
  jq -n '{services: {web: {image: "bb:1", init: true, command: "sleep 999", deploy: {update_config: {monitor: "10s"}}}}}' >compose.yaml
  serve_git
  APP=site follow -detach
)
eventually prints 'Waiting until' stead git logs site
release 1.1.0 "$CRASH"
stead job upgrade -detach demo
eventually prints 'waiting for the job' last_update .Explanation
restart_agent KILL

eventually prints rolled-back last_update .Status
has '1.0.0 on 1.0.0 a'
APP=site eventually prints deployed repository .Status
