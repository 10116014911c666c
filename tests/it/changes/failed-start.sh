# shellcheck shell=bash
# `up` reports a service that cannot stay up, long before its deadline.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
define 1.0.0
# A directory cannot be mounted on a file.
mkdir folder
edit '.services.db = (.services.web | .volumes = ["./folder:/etc/group"]) | .services.web.depends_on = ["db"]'
exits 1 'db.*(folder|/etc/group)' timeout 45 compose up -d

APP=crashing
release 1.0.0 'sleep 3; exit 7'
define 1.0.0
exits 1 'web.*(keeps failing| 7)' timeout 45 compose up -d
