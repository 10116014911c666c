# shellcheck shell=bash
# An undo keeps its snapshot, brings back a deleted volume, and keeps today's access through a later edit.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
release 2.0.0
define 1.0.0
compose up -domain web:80=demo.internal
write a
retag 2.0.0
edit '.services.web.labels["ingress.private"] = "true"'
compose up
write b
stead undo -yes demo
has '1.0.0 on 1.0.0 a'
stead project env demo TITLE=new </dev/null
exits 0 'demo.internal \(private\)' stead app status demo

compose down -v
stead undo -yes -to 1 demo
has '1.0.0 on 1.0.0 a'
