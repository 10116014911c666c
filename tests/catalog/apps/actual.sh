# shellcheck shell=bash source-path=SCRIPTDIR
# Actual keeps its sessions and its budget files.
# programs: actual-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

first_login() { token=$(api /account/bootstrap --json '{"password": "secret"}' | jq -er .data.token); }
sync_api() { api "/sync$1" -H "X-Actual-Token: $token" "${@:2}"; }
write() {
  sync_api /upload-user-file -H 'Content-Type: application/encrypted-file' -H 'X-Actual-Name: Budget' -H "X-Actual-File-Id: $1" \
    -H 'X-Actual-Format: 2' -d "$1."
}
records() {
  for id in $(sync_api /list-user-files | jq -r '.data[].fileId'); do sync_api /download-user-file -H "X-Actual-File-Id: $id"; done
}
version() { api /info; }

install -d -o 1001 -g 1001 files/data
# The shell stands in for tini: as PID 1, Node.js would ignore SIGTERM.
lifecycle '{"Cmd": ["sh", "-c", "trap exit TERM; node app.js & wait $!"], "Env": ["NODE_ENV=production"],
  "WorkingDir": "/app/node_modules/@actual-app/sync-server/build"}'
