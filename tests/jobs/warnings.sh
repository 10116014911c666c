#!/usr/bin/env bash
# Submissions and forced launches warn only about what needs an action.
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

config=$'image = "bb:1"\nargs = ["sleep", "999"]\n'
planned() { job plan docker "$config$1" '' "$2" && stead job plan plan.hcl; }
canary() { planned "volumes = [\"$PWD/$1\"]" 'update { canary = 1 }'; }

lacks warning planned '' 'service { provider = "nomad" }'
lacks warning stead job validate -address http://127.0.0.1:1 plan.hcl

touch nginx.conf
lacks 'a canary' canary nginx.conf:/etc/nginx/nginx.conf
shows 'can both write' canary site:/srv
stead job run -detach plan.hcl
shows 'can corrupt the data' canary db:/var/lib/postgresql/data
lacks 'registration successful' stead job run -detach plan.hcl

shows 'Count: +"1" => "3"' planned '' 'count = 3'
lacks '"1" => "3"' stead job plan -preserve-counts plan.hcl
shows 'job run -check-index [0-9]+ -preserve-counts' stead job plan -preserve-counts plan.hcl

job nightly docker "$config"
sed -i '1a type = "batch"\nperiodic {\ncrons = ["0 0 29 2 *"]\nprohibit_overlap = true\n}' nightly.hcl
stead job run nightly.hcl
lacks prohibit_overlap stead job periodic force -detach nightly
shows 'still running, and .prohibit_overlap.' stead job periodic force -detach nightly

sed -i 's/^acl .*/acl { enabled = true }/' "$WORK/agent.hcl"
restart_agent TERM
head -c 50M /dev/zero >large.tar
shows 'Permission denied' stead image load -token 00000000-0000-4000-8000-000000000000 large.tar
