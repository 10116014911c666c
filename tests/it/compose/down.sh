# shellcheck shell=bash
# `down` keeps the domains and public ports, and `down -volumes` forgets them.
# agent: client {
# agent:   host_network "public" { interface = "eth0" }
# agent: }
set -exo pipefail
cat >compose.yaml <<'END'
services:
  web: {image: "bb:1", command: httpd -f, init: true, ports: ["8081:80"], environment: {TITLE: "${TITLE:-one}"}}
END
expose() { compose up -no-wait -public 8081 -domain web=demo.localhost; }
# Checks how many of the two a plain `up` brings back.
returns() {
  compose up -no-wait
  [ "$(stead job inspect demo | grep -cE '"stead_public_ports"|"ingress=demo')" = "$1" ]
}

expose
compose down
returns 2
compose down -volumes 2>&1 | grep 'are forgotten.*-public'
[ "$(stead project list -json)" = '[]' ]
returns 0

expose
compose down -volumes web
returns 0

# The project is already down, and stays because it has the only copy of its file.
expose
compose down
mv compose.yaml moved
compose -p demo down -volumes -dry-run | grep 'Forgetting.*demo.localhost.*8081'
compose -p demo down -volumes >said 2>&1
grep 'files and values, which have no other copy' said
grep 'are forgotten.*-public' said
mv moved compose.yaml
returns 0

expose
stead project env demo TITLE=edited
compose down -volumes
returns 2
