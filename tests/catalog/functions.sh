# shellcheck shell=bash
# Functions of the catalog's scenarios, which tests/differential/run.sh runs.
set -Eeo pipefail
trap 'echo "failed at line $LINENO: $BASH_COMMAND" >&2' ERR

# Fails unless the command fails with this text, and prints its output.
refused() {
  local output
  if output=$("${@:2}" 2>&1); then echo "succeeded: ${*:2}" >&2; return 1; fi
  echo "$output"
  grep -qF -- "$1" <<<"$output"
}

digest_of() { stead app install -dry-run "$@" | sed -n 's/^Digest: //p'; }
accept() { stead app install -accept="$(digest_of "$@")" "$@"; }
password_of() { stead app notes "$1" | sed -n 's/^ADMIN_PASSWORD *= //p'; }

# Requests a URL through the ingress.
web() { curl --silent --fail --insecure --connect-to ::192.168.77.2: "$@"; }

# Stores a file in the registry, and prints its descriptor.
blob() {
  local digest
  digest=sha256:$(sha256sum <"$1" | cut -d' ' -f1)
  install -D "$1" "v2/app/$2/$digest"
  echo "{\"mediaType\": \"application/vnd.oci.image.$3\", \"digest\": \"$digest\", \"size\": $(stat -c %s "$1")}"
}

# Publishes app:latest with this command, and optionally the files of a directory. Serve the working directory on port 5000.
push() {
  image_archive source:1 "{\"Cmd\": [\"sh\", \"-c\", \"$1\"]}" "${2:-}"
  tar -xf "$ARCHIVE"
  cat >latest <<END
{"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "layers": [$(blob layer.tar blobs layer.v1.tar)],
 "config": $(blob "$(jq -r '.[0].Config' manifest.json)" blobs config.v1+json)}
END
  blob latest manifests manifest.v1+json
  cp latest v2/app/manifests
}

# Writes the directory `db` and the configuration `db.json` of an image with the user of the catalog's PostgreSQL.
postgres_files() {
  mkdir db
  bash "$HARNESS/../postgres-image.sh" postgres.tar
  tar -xOf postgres.tar layer.tar | tar -x -C db --exclude ./bin/sh
  cat >db/bin/start <<'END'
#!/bin/sh -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  initdb --no-sync --auth trust --username "$POSTGRES_USER"
  echo "create database $POSTGRES_USER" | postgres --single -F postgres
  echo "alter user $POSTGRES_USER password '$POSTGRES_PASSWORD'" | postgres --single -F postgres
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp -c jit=off
END
  tar -xOf postgres.tar --wildcards '[0-9a-f]*.json' | jq .config >db.json
}

# Loads that image under the catalog's name.
postgres_image() {
  postgres_files
  image postgres:17-alpine "$(<db.json)" db
}

# Runs a command, with its output in the file `said`. Fails on a warning or on one of Nomad's terms.
quiet() {
  "$@" 2>&1 | tee said
  # No registry is reachable here.
  ! grep -v 'failed to select the newest version' said | grep -iwE 'warnings?|job|task|allocation|evaluation|deployment'
}
