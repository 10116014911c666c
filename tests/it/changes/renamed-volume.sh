# shellcheck shell=bash
# A commit that renames a volume is held, and does not block the commit that corrects it.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
serve_git
release 1.0.0
define 1.0.0
follow
write kept
edit '.volumes = {other: {}} | .services.web.volumes = ["other:/data"]'
commit
stead git deploy -detach demo
eventually prints held repository '.Deployments[0].Status'
alerted demo_data
restart_agent KILL
eventually prints held repository '.Deployments[0].Status'
has '1.0.0 on 1.0.0 kept'

edit '.volumes.other.name = "demo_data"'
commit
stead git deploy demo
is "$(repository .CurrentCommit)" "$(git rev-parse HEAD)"
has '1.0.0 on 1.0.0 kept'
