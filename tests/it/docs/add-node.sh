#!/usr/bin/env bash
# Submits the forms of "Add a node" as a browser does, and writes the page's command to join.sh.
set -euo pipefail
ui=http://127.0.0.1:4646/ui key=

post() {
  local csrf
  csrf=$(curl -s -b jar -c jar $ui/login | grep -o 'name="csrf-token" content="[^"]*' | sed 's/.*"//')
  curl -fsS -b jar -c jar -H "x-stead-csrf: $csrf" -H "x-stead-origin-key: $key" -d "$2" "$ui/$1"
}
page_has() { curl -s -b jar $ui/nodes/add | grep -F "$1" >/dev/null; }

key=$(post login "token=$(stead acl token create -type management -t '{{.SecretID}}')" | jq -r .originKey)
page_has 'Use 10.0.0.1 (private)'
post nodes/listen address=0.0.0.0 | grep 'invalid address'
echo 'datacenter = "other"' >/etc/stead/edit.hcl
post nodes/listen address=10.0.0.1 | grep 'wait for a restart'
rm /etc/stead/edit.hcl
[ ! -e /etc/stead/00-accept-nodes.hcl ]
post nodes/listen address=10.0.0.1 | jq -e .message
until page_has 'Create the join command'; do sleep 0.1; done
post nodes/join-token role=client | jq -r .html | grep -o 'data-copy="sudo sh[^"]*' | sed 's/^[^"]*"//; s/&quot;/"/g' >join.sh
