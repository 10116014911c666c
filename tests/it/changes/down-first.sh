# shellcheck shell=bash
# An update by `down` and `up` is rolled back like any other, and opens nothing that the `up` has left closed.
# agent: client {
# agent:   insecure_registries = ["http://127.0.0.1:5000"]
# agent:   host_network "public" { interface = "eth0" }
# agent: }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
release 2.0.0 "$CRASH"
release 2.0.1
define 1.0.0
edit '.services.web += {env_file: "values", ports: ["8080:80"]}'
echo WORD=old >values
public_ports() { api "job/$APP" | jq '[.. | objects | select(.HostNetwork == "public")] | length'; }
compose up -d -public 8080
is "$(public_ports)" 1
write one
compose down

retag 2.0.0
echo WORD=new >values
exits 1 'restored with its data' compose up -d -no-public 8080
has '1.0.0 on 1.0.0 one'
is "$(value WORD)" old
is "$(public_ports)" 0

compose down
retag 2.0.1
compose up -d
has '2.0.1 on 1.0.0 2.0.1 one'
is "$(value WORD)" new
is "$(public_ports)" 0
