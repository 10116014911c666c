# shellcheck shell=bash
# A tag that has moved on the node is new code, and its rollback returns to the image that ran.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
VERSION=good release latest
define latest
apply
write kept
VERSION=bad release latest "$CRASH"
stead image pull "$REGISTRY/demo:latest"

exits 0 'new code' stead project domain -dry-run demo web=demo.internal
exits 1 web stead project domain -yes demo web=demo.internal
is "$(last_change)" rolled-back
has 'good on good kept'
compose -p demo restart
has 'good on good kept'
