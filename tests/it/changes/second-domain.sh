# shellcheck shell=bash
# The database comes first in the alphabet, and must not be the default for a further domain.
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
define 1.0.0
edit '.services.web += {image: "bb:1", command: "httpd -f"} | .services.db = .services.web'
compose up -domain web=demo.internal
curl -fsS http://127.0.0.1:4646/ui/projects/demo@default/domains >"$WORK/page"
is "$(grep -oE '<option value="(db|web)[^>]* selected' "$WORK/page" | grep -oE 'db|web' | sort -u)" web
