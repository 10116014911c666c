# shellcheck shell=bash
# An undo returns the code and the data, also across a `down`, which keeps domains and public ports.
# agent: client {
# agent:   insecure_registries = ["http://127.0.0.1:5000"]
# agent:   host_network "public" { interface = "eth0" }
# agent: }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
release 2.0.0
define 1.0.0
edit '.services.web.ports = ["8080:80"]'
access() { api "project/$APP" | jq -c '.Definition | [.Domains, .Public]'; }
compose up -d -domain web:80=demo.internal -public 8080
before=$(access)
prints 'demo.internal.*8080' echo "$before"
write old

compose down
retag 2.0.0
compose up -d
is "$(access)" "$before"
answers 200 demo.internal
write new
exits 0 trash stead undo -dry-run demo
has '2.0.0 on 1.0.0 2.0.0 old new'

stead undo -yes demo
has '1.0.0 on 1.0.0 old'
is "$(access)" "$before"
