#!/usr/bin/env bash
# A template that restarts its task omits an instance that has never been healthy, and keeps one that has stalled.
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

check=$(block check 'type = "http"' 'path = "/passwd"' 'interval = "1s"' 'timeout = "1s"')
group=$(printf '%s\n' 'count = 2' "$(block network 'mode = "bridge"' 'port "http" { to = 8080 }')" \
  "$(block service 'name = "shop"' 'port = "http"' "$check")" 'update { min_healthy_time = "1ms" }')
config() { printf '%s\n' 'image = "bb:1"' 'init = true' "args = [\"sh\", \"-c\", \"$1\"]"; }
listed() { inside proxy 'cat /local/upstreams'; }
passing() { api job/shop/allocations | jq 'map(select(.ClientStatus == "running" and .DeploymentStatus.Healthy)) | length'; }

job shop docker "$(config 'exec httpd -f -p 8080 -h /etc')" '' "$group"
stead job run shop.hcl
deploy proxy docker "$(config 'exec sleep 999')" "$(block template 'destination = "local/upstreams"' 'splay = "1ms"' \
  'data = "{{ range service \"shop\" }}{{ .Address }}:{{ .Port }} {{ end }}"')"
shows '^(\S+ ){2}$' listed

submit shop docker "$(config 'exec sleep 999')" '' "$group"
eventually prints '^1 running$' alloc shop '"\(.JobVersion) \(.ClientStatus)"'
[ "$(passing)" = 1 ]
eventually shows '^\S+ $' listed
address=$(listed | xargs)
curl -fsS "http://$address/passwd"

restarts=$(alloc proxy .TaskStates.t.Restarts)
old=$(api job/shop/allocations | jq -r '.[] | select(.JobVersion == 0 and .ClientStatus == "running").ID')
stead alloc exec -i=false -t=false "$old" rm /etc/passwd
sleep 8
[ "$(listed | xargs) $(alloc proxy .TaskStates.t.Restarts)" = "$address $restarts" ]
