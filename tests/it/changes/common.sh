# shellcheck shell=bash
# The start of each script in this directory. The differential test's runner runs them on stead.
# The app is $APP, and its image appends its version to /data/starts.
set -eEo pipefail
trap 'echo "$APP: failed at lines $LINENO ${BASH_LINENO[*]}: $BASH_COMMAND" >&2' ERR
trap '[ $? = 0 ] || { api "changes?job=$APP"; stead history "$APP"; } >&2 || true' EXIT
export APP=demo REGISTRY=127.0.0.1:5000
OCI=application/vnd.oci.image

api() { curl -sS --fail-with-body --unix-socket "$WORK/data/api.sock" "http://localhost/v1/$1" "${@:2}"; }
inside() { compose -p "$APP" exec -T "${2:-web}" sh -ec "$1"; }
value() { inside "echo \$$1"; }
visit() { curl -sk -m 10 --connect-to ::192.168.77.2: "$@"; }
answers() { eventually prints "$1" visit -o /dev/null -w '%{http_code}' "https://$2/"; }
version() { api "project/$APP" | jq .Summary.Version.Number; }
last_change() { api "changes?job=$APP" | jq -r '.[0].Status'; }
is_idle() { prints '^(applied|refused|rolled-back|failed|abandoned|superseded)$' last_change; }
repository() { api "git/repository/$APP" | jq -r "$1"; }
last_update() { api "updates?job=$APP" | jq -r ".History[0] | $1"; }

is() {
  [ "$1" != "$2" ] || return 0
  echo "$APP: expected '$2', found '$1'" >&2
  return 1
}

# Usage: exits CODE PATTERN COMMAND...
exits() {
  local output code=0
  output=$("${@:3}" 2>&1) || code=$?
  echo "$output" >&2
  is "$code" "$1"
  grep -qE -- "$2" <<<"$output"
}

# Checks the running version, the versions that have written the data, and the rows.
has() { is "$(value VERSION) on $(inside 'uniq /data/starts; cat /data/rows' | xargs)" "$1"; }
write() { inside "echo $1 >>/data/rows"; }

# Usage: blob FILE DIRECTORY TYPE. Stores the file in the registry, and prints its descriptor.
blob() {
  local digest
  digest=sha256:$(sha256sum <"$1" | cut -d' ' -f1)
  install -D "$1" "$WORK/www/$2/$digest"
  echo "{\"mediaType\": \"$OCI.$3\", \"digest\": \"$digest\", \"size\": $(stat -c %s "$1")}"
}

# Usage: publish TAG CONFIG. Publishes an image of $APP with $LAYERS.
publish() {
  local file dir=$WORK/www/v2/$APP
  file=$(mktemp)
  mkdir -p "$dir/tags"
  ln -sfn "$WORK/www/blobs" "$dir/blobs"
  jq --arg arch "$(dpkg --print-architecture)" --argjson config "$2" \
    '{os: "linux", architecture: $arch, $config, rootfs: {type: "layers", diff_ids: map(.digest)}}' <<<"[$LAYERS]" >"$file"
  echo "{\"schemaVersion\": 2, \"mediaType\": \"$OCI.manifest.v1+json\", \"layers\": [$LAYERS],
    \"config\": $(blob "$file" blobs config.v1+json)}" >"$file.json"
  blob "$file.json" "v2/$APP/manifests" manifest.v1+json >/dev/null
  mv "$file.json" "$dir/manifests/$1"
  find "$dir/manifests" -type f ! -name '*:*' -printf '%f\n' | jq -Rn '{name: env.APP, tags: [inputs]}' >"$dir/tags/list"
}

# Usage: release TAG [COMMAND [CONFIG]]. The command runs before the web server. $VERSION defaults to the tag.
release() {
  publish "$1" "$(jq --arg version "${VERSION:-$1}" --arg first "${2:-:}" '. + {Env: ["PATH=/bin", "VERSION=" + $version],
    Cmd: ["sh", "-c", "echo $VERSION >>/data/starts; touch /data/rows /data/index.html; \($first); exec httpd -f -h /data"]}' <<<"${3:-"{}"}")"
}
export CRASH='echo migrated >/data/rows; exit 1'

# Usage: define TAG. Writes compose.yaml, as JSON.
define() {
  jq -n --arg image "$REGISTRY/$APP:$1" '{name: env.APP, volumes: {data: {}}, services: {web: {$image, init: true,
    restart: "always", expose: [80], volumes: ["data:/data"], "x-stead-auto-update-observe": "2s"}}}' >compose.yaml
}
edit() { jq "$1" compose.yaml >"$WORK/$APP.json" && mv "$WORK/$APP.json" compose.yaml; }
retag() { edit ".services.web.image = \"$REGISTRY/$APP:$1\""; }
# shellcheck disable=SC2120
apply() { stead project apply "$@" "$APP" compose.yaml; }
commit() { git add -A && git -c user.name=Anna -c user.email=anna@example.com commit -qm change; }
serve_git() { git daemon --listen=127.0.0.1 --export-all --base-path="$WORK" & }

# Deploys the working directory, $WORK/$APP, from git.
# shellcheck disable=SC2120
follow() {
  git init -q -b main
  commit
  eventually git ls-remote "git://127.0.0.1/$APP"
  stead git add -poll 0 "$@" "git://127.0.0.1/$APP"
}

# Adds the layer of the image in $ARCHIVE to $LAYERS, and sets $config to its configuration.
add_layer() {
  tar -xf "$ARCHIVE" -C "$WORK" layer.tar
  LAYERS+=,$(blob "$WORK/layer.tar" blobs layer.v1.tar)
  # shellcheck disable=SC2034
  config=$(tar -xOf "$ARCHIVE" --wildcards '[0-9a-f]*.json' | jq .config)
}

# Waits for an alert that names the app and matches a pattern.
alerted() { eventually prints "$1" grep -F "$APP" "$WORK/alerts"; }

tar -xf "$ARCHIVE" -C "$WORK" layer.tar
LAYERS=$(blob "$WORK/layer.tar" blobs layer.v1.tar)
printf '#!/bin/sh\njq -c . >>%s/alerts; printf "Content-Type: text/plain\\r\\n\\r\\nok"\n' "$WORK" | install -D /dev/stdin "$WORK/www/cgi-bin/alert"
busybox httpd -p "$REGISTRY" -h "$WORK/www"
stead alert add webhook "http://$REGISTRY/cgi-bin/alert"
