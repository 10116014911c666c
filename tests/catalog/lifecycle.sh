# shellcheck shell=bash source-path=SCRIPTDIR
# The steps that each scenario in apps/ takes: install the built-in entry, back it up, update it, and restore it.
#
# A scenario puts the files that the official image adds to the program into the directory `files`, and defines:
#   first_login   Does what the entry's notes say. Optional.
#   write WORD    Stores a record through the app's API.
#   records       Prints all records.
#   version       Prints the release that runs.
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

app=$(basename "$0" .sh)
layers=$(realpath "$WORK/bin/$app-layers")
url=https://app.internal
umask 022
mkdir -p files/{bin,etc} registry/blobs

first_login() { :; }
api() { web --show-error --no-fail --fail-with-body --max-time 120 "$url$1" "${@:2}"; }
image_of() { stead app show -json "$app" | jq -r .Compose | sed -n "/^  $1:/{n;s/ *image: //p}"; }

# Links a file into the registry, and prints its descriptor.
descriptor() { # FILE TYPE
  local digest
  digest=sha256:$(openssl dgst -sha256 -r "$1" | cut -d' ' -f1)
  ln -sf "$(realpath "$1")" "registry/blobs/$digest"
  echo "{\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"$digest\", \"size\": $(stat -Lc %s "$1")}"
}

# Publishes an image of these layers, with BusyBox and the files of a directory on top.
publish() { # IMAGE CONFIG DIRECTORY LAYER…
  local name=${1%:*} dir list repository
  [[ $name == */* ]] || name=library/$name
  repository=registry/v2/${name#*.*/}
  dir=$(mktemp -d)
  image_archive source:1 '{}' "$3"
  tar -xf "$ARCHIVE" -C "$dir" layer.tar
  list=$(for layer in "${@:4}" "$dir/layer.tar"; do descriptor "$layer" layer.v1.tar; done | jq -s .)
  jq --arg arch "$(dpkg --print-architecture)" --argjson config "$2" '{os: "linux", architecture: $arch, created: (now | todate),
    config: ($config | .Env = ["PATH=/opt/bin:/bin:/usr/bin:/usr/sbin"] + .Env), rootfs: {type: "layers", diff_ids: map(.digest)}}' \
    <<<"$list" >"$dir/config"
  jq --argjson config "$(descriptor "$dir/config" config.v1+json)" \
    '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", config: $config, layers: .}' <<<"$list" >"$dir/manifest"
  mkdir -p "$repository"/{manifests,tags}
  ln -sfn "$PWD/registry/blobs" "$repository/blobs"
  cp "$dir/manifest" "$repository/manifests/$(descriptor "$dir/manifest" manifest.v1+json | jq -r .digest)"
  cp "$dir/manifest" "$repository/manifests/${1##*:}"
  find "$repository/manifests" -type f ! -name 'sha256:*' -printf '%f\n' | jq -Rn '{tags: [inputs]}' >"$repository/tags/list"
}

publish_release() { publish "$1" "$2" files "$layers/base.tar" "$layers/$3.tar"; }

# Within the scenario's namespaces, the names of the entries' registries lead to a web server on its LAN.
serve_registries() {
  printf '127.0.0.1 localhost\n192.168.77.1 index.docker.io ghcr.io docker.gitea.com\n' >hosts
  mount --bind hosts /etc/hosts
  on_lan busybox httpd -p 192.168.77.1:80 -h registry
  # The entries must need none of the harness's driver settings.
  sed -i '/^plugin/,$d' "$WORK/agent.hcl"
  echo 'client { insecure_registries = ["http://docker.io", "http://ghcr.io", "http://docker.gitea.com"] }' >"$WORK/scenario.hcl"
  restart_agent TERM
}

has_records() { [ "$(records | grep -oE 'record-[a-z]+' | cut -d- -f2 | sort -u | xargs)" = "$*" ]; }
runs_release() { prints "$(sed -n "$1p" "$layers/versions")" version; }

lifecycle() { # IMAGE_CONFIG
  local image next arguments=(-login off -domain "${url#*//}" "$app")
  trap '[ $? = 0 ] || compose -p "$app" logs --tail 40 >&2' EXIT
  serve_registries
  image=$(image_of "$app")
  [[ $image =~ (.*:v?[0-9]+\.)([0-9]+)(.*) ]]
  next=${BASH_REMATCH[1]}$((BASH_REMATCH[2] + 1))${BASH_REMATCH[3]}

  publish_release "$image" "$1" old
  timeout 900 stead app install -accept="$(digest_of "${arguments[@]}")" "${arguments[@]}"
  eventually api / -o /dev/null
  first_login
  write record-first
  runs_release 1
  stead backup init "$WORK/backups"

  publish_release "$next" "$1" new
  stead job upgrade "$app"
  prints "$next" stead project show "$app" compose.yaml
  eventually has_records first
  runs_release 2
  write record-second
  eventually has_records first second

  # The new release may have migrated the data, so the old one must return with it.
  stead backup restore -yes -job "$app"
  eventually has_records first
  runs_release 1
  write record-third
  eventually has_records first third
}

restore_dump() {
  stead backup restore -yes -job "$app" -dump
  eventually has_records first
}
