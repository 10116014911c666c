# shellcheck shell=bash
# A hold has a reason, and lasts until the owner asks for new code. An update needs only the new image.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
VERSION=first release 1.0
define 1.0
compose up
VERSION=bad release 1.0 "$CRASH"
compose pull
exits 1 'with its data' compose up
exits 0 'web is held at .*rolled back' stead app status demo
edit '.services.web.environment = ["NOTE=edited"]'
compose up
compose down
restart_agent KILL
compose up
has 'first on first'

# The registry has deleted the running image.
rm "$WORK"/www/v2/demo/manifests/*
VERSION=second release 1.0
release 2.0
exits 0 '2.0 is available' stead app update -yes demo
has 'second on first second'
stead system gc
stead image gc
stead app undo -yes demo
has 'first on first'
exits 0 'web is held at .*an undo' stead app status demo

compose pull
compose up
has 'second on first second'
exits 1 '^0$' grep -c held <<<"$(stead app status demo)"
