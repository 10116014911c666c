# shellcheck shell=bash source-path=SCRIPTDIR
# Syncthing keeps its folders and their files.
# programs: syncthing-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

inside() { compose -p syncthing exec -T -u 1000 syncthing "$@"; }
first_login() { key=$(inside sed -n 's|.*<apikey>\(.*\)<.*|\1|p' config/config.xml); }
rest() { api "/rest$1" -H "X-API-Key: $key" "${@:2}"; }
write() {
  inside sh -ec "mkdir $1; echo $1 >$1/file"
  rest /config/folders --json "{\"id\": \"$1\", \"path\": \"/var/syncthing/$1\"}"
  eventually inside grep -q "$1" config/config.xml
}
records() { for path in $(rest /config/folders | jq -r '.[].path'); do inside cat "$path/file"; done; }
version() { rest /system/version; }

lifecycle "$(bash "$HARNESS/../catalog/layout.sh" syncthing files)"
