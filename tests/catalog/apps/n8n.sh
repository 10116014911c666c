# shellcheck shell=bash source-path=SCRIPTDIR
# n8n keeps its credentials, and the key that decrypts them.
# programs: n8n-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

rest() { api "/rest$1" -b cookies -c cookies "${@:2}"; }
first_login() {
  rest /owner/setup --json '{"email": "owner@example.com", "firstName": "A", "lastName": "B", "password": "Secret-123"}'
  [ "$(rest /settings | jq -r '.data | .urlBaseEditor + " " + .urlBaseWebhook')" = "$url $url/" ]
}
write() { rest /credentials --json "{\"name\": \"Login\", \"type\": \"httpBasicAuth\", \"data\": {\"user\": \"$1\"}}"; }
records() { for id in $(rest /credentials | jq -r '.data[].id'); do rest "/credentials/$id?includeData=true"; done; }
version() { rest /settings | jq .data.versionCli; }

# The layer of the new release has only the changes.
stack=("$layers/base.tar")
publish_release() {
  stack+=("$layers/$3.tar")
  publish "$1" "$2" files "${stack[@]}"
}

echo 'node:x:1000:1000::/home/node:/bin/sh' >files/etc/passwd
install -d -o 1000 -g 1000 files/home/node{,/.n8n}
lifecycle '{"User": "node", "WorkingDir": "/home/node", "Cmd": ["node", "/app/node_modules/n8n/bin/n8n"],
  "Env": ["NODE_ENV=production", "N8N_DIAGNOSTICS_ENABLED=false", "N8N_VERSION_NOTIFICATIONS_ENABLED=false"]}'
