#!/usr/bin/env bash
# Builds the example's three images from installed Debian packages, and loads them into the local agent.
#
#   apt install busybox-static postgresql redis-server python3-psycopg2 python3-redis
set -euo pipefail
here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

# Starts an image with busybox in $root.
begin() {
  root=$work/$1
  mkdir -p "$root"/{bin,etc,tmp}
  chmod 1777 "$root/tmp"
  cp /bin/busybox "$root/bin"
  "$root/bin/busybox" --install "$root/bin"
  printf '%s\n' root:x:0:0::/:/bin/sh postgres:x:999:999::/tmp:/bin/sh nobody:x:65534:65534::/:/bin/false >"$root/etc/passwd"
}

# Copies programs and their shared libraries into the image.
add_programs() {
  ldd "$@" | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u | xargs cp --parents --dereference -t "$root" "$@"
}

# Loads the image as localhost/NAME:1. The directory OWNED belongs to user 999.
finish() { # NAME CONFIG_JSON [OWNED]
  local config
  tar --create --owner=0 --group=0 --numeric-owner --file "$work/layer.tar" --directory "$root" .
  if [ $# = 3 ]; then
    tar --append --owner=999 --group=999 --numeric-owner --mode=700 --file "$work/layer.tar" --directory "$root" "$3"
  fi
  cat >"$work/config" <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": $2,
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum "$work/layer.tar" | cut -d' ' -f1)"]}}
END
  config=$(sha256sum "$work/config" | cut -d' ' -f1).json
  mv "$work/config" "$work/$config"
  echo "[{\"Config\": \"$config\", \"RepoTags\": [\"localhost/$1:1\"], \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
  tar --create --directory "$work" "$config" layer.tar manifest.json | stead image load -quiet -
}

begin web
python=$(basename "$(realpath /usr/bin/python3)")
packages=/usr/lib/python3/dist-packages
mkdir -p "$root$packages"
tar --create --directory / --exclude={test,'config-*',lib2to3,pydoc_data,ensurepip,distutils,unittest} "usr/lib/$python" |
  tar --extract --directory "$root"
for module in psycopg2 redis async_timeout deprecated packaging wrapt; do
  if [ -e "$packages/$module" ]; then cp --recursive "$packages/$module" "$root$packages"; fi
done
add_programs /usr/bin/python3 "$packages"/psycopg2/*.so "/usr/lib/$python"/lib-dynload/_{ssl,hashlib}.*.so
install -m 644 "$here/app.py" "$root"
finish guestbook '{"User": "65534:65534", "Cmd": ["python3", "/app.py"], "Env": ["PATH=/usr/bin:/bin"]}'

begin postgres
home=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -n 1)
add_programs "$home"/bin/{postgres,initdb,psql,pg_isready} "$home"/lib/{dict_snowball,plpgsql}.so
share=/usr/share/postgresql/${home##*/}
cp --parents --recursive -t "$root" "$share"/{*.*,timezonesets,tsearch_data,extension/plpgsql*}
mkdir -p "$root/var/lib/postgresql/data"
cat >"$root/bin/start" <<'END'
#!/bin/sh -e
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --no-sync --encoding UTF8 --auth-local trust --auth-host scram-sha-256 --pwfile /tmp/password
  rm /tmp/password
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c shared_buffers=16MB -c jit=off
END
chmod 755 "$root/bin/start"
finish guestbook-postgres "{\"User\": \"999:999\", \"Cmd\": [\"/bin/start\"], \"StopSignal\": \"SIGINT\",
  \"Env\": [\"PATH=$home/bin:/bin\", \"PGDATA=/var/lib/postgresql/data\", \"PGHOST=/tmp\"]}" ./var/lib/postgresql/data

begin redis
add_programs /usr/bin/redis-{server,cli}
finish guestbook-redis '{"User": "65534:65534", "Cmd": ["redis-server"], "Env": ["PATH=/usr/bin:/bin"]}'
