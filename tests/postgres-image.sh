#!/usr/bin/env bash
# Builds an image archive for `stead image load` from the installed Debian packages postgresql and busybox-static.
#
#   postgres-image.sh ARCHIVE
#
# Like the official image, `postgres:test` runs as user 999, which owns the empty directory /var/lib/postgresql/data.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
home=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -n 1)
umask 022
mkdir -p "$root"/{bin,etc,tmp,var/lib/postgresql/data}
programs=("$home"/bin/{postgres,initdb,psql,pg_dump,pg_dumpall,pg_restore,pg_isready} "$home"/lib/{dict_snowball,plpgsql}.so)
ldd "${programs[@]}" | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u | xargs cp --parents --dereference -t "$root" "${programs[@]}"
cp --parents --recursive -t "$root" "/usr/share/postgresql/${home##*/}"
cp /bin/busybox "$root/bin/sh"
echo 'postgres:x:999:999::/tmp:/bin/sh' >"$root/etc/passwd"
cat >"$root/bin/start" <<'END'
#!/bin/sh -e
[ -e "$PGDATA/PG_VERSION" ] || initdb --no-sync --auth trust
exec postgres -c listen_addresses= -c unix_socket_directories=/tmp -c shared_buffers=4MB -c jit=off
END
chmod 755 "$root/bin/start"
chmod 1777 "$root/tmp"
chmod 700 "$root/var/lib/postgresql/data"
chown 999:999 "$root/var/lib/postgresql/data"
tar --create --numeric-owner --file "$work/layer.tar" --directory "$root" .
cat >"$work/config.json" <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux",
 "config": {"User": "999:999", "Cmd": ["/bin/start"], "StopSignal": "SIGINT", "Volumes": {"/var/lib/postgresql/data": {}},
            "Env": ["PATH=$home/bin:/bin", "PGDATA=/var/lib/postgresql/data", "PGHOST=/tmp"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum "$work/layer.tar" | cut -d' ' -f1)"]}}
END
config=$(sha256sum "$work/config.json" | cut -d' ' -f1).json
mv "$work/config.json" "$work/$config"
echo "[{\"Config\": \"$config\", \"RepoTags\": [\"postgres:test\"], \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
tar --create --file "$1" --directory "$work" "$config" layer.tar manifest.json
