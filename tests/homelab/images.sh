#!/usr/bin/env bash
# Usage: images.sh DIR
# Builds the root directories of the homelab's images from installed programs. Each starts as root, in /entrypoint.
set -euo pipefail
out=$1

# Usage: root NAME PROGRAM... Reads the entry point from stdin, and sets $root.
root() {
  root=$out/$1
  mkdir -p "$root"/{bin,etc,run,var}
  install -d -m 1777 "$root/tmp"
  ln -s /run "$root/var/run"
  printf '%s\n' root:x:0:0::/:/bin/sh postgres:x:999:999::/tmp:/bin/sh abc:x:1000:1000::/tmp:/bin/sh nobody:x:65534:65534::/: >"$root/etc/passwd"
  printf '%s\n' root:x:0: postgres:x:999: abc:x:1000: nogroup:x:65534: >"$root/etc/group"
  # Traefik needs the dynamic loader, which `ldd` lists only for another program.
  type -P busybox getconf "${@:2}" | xargs cp -t "$root/bin"
  { ldd "$root"/bin/* 2>/dev/null || true; } | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u | xargs cp --parents -t "$root"
  chroot "$root" /bin/busybox --install -s /bin
  script entrypoint
}

script() { { echo '#!/bin/sh -e' && cat; } | install -D /dev/stdin "$root/$1"; }

postgres=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -n 1)/bin

root traefik traefik <<<'exec traefik "$@"'
strip "$root/bin/traefik"

bash "$HERE/../postgres-image.sh" "$out/postgres.tar"
mkdir "$out/postgres"
tar -xOf "$out/postgres.tar" layer.tar | tar -x --numeric-owner -C "$out/postgres"
rm "$out/postgres.tar"
root postgres setpriv <<'END'
export PGDATA=/var/lib/postgresql/data
if [ "$(id -u)" = 0 ]; then
  mkdir -p /run/postgresql
  chown -R postgres:postgres $PGDATA /run/postgresql
  exec /bin/setpriv --reuid 999 --regid 999 --clear-groups "$0"
fi
if [ ! -e $PGDATA/PG_VERSION ]; then
  initdb --no-sync --auth trust --pwfile "$POSTGRES_PASSWORD_FILE"
  echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
  cat /docker-entrypoint-initdb.d/*.sql | postgres --single postgres
fi
exec postgres -c 'listen_addresses=*' -c jit=off
END
ln -s "$postgres"/{postgres,initdb,psql,pg_dump,pg_dumpall,pg_isready} "$root/bin"

# Like the images of linuxserver.io, the app takes ownership of its data and then drops to PUID.
root app "$postgres/psql" <<'END'
mkdir -p /data
chown "$PUID:$PGID" /data
echo started >/dev/stdout
trap 'exit 0' TERM
httpd -f -p "${PORT:-80}" -u "$PUID:$PGID" -h /www &
wait
END
script www/cgi-bin/index.cgi <<'END'
printf 'Content-Type: text/plain\r\n\r\n%s for %s at %s by %s\n' "$TITLE" "$HTTP_X_USER" "$HTTP_X_REAL_IP" "$HTTP_X_FORWARDED_PROTO"
END
script www/cgi-bin/entries <<'END'
printf 'Content-Type: text/plain\r\n\r\n'
if [ "$REQUEST_METHOD" = POST ]; then psql "$DATABASE_URL" -qc "insert into entries values ('$(tee "/data/$QUERY_STRING")')"; fi
psql "$DATABASE_URL" -qAtc 'create table if not exists entries (body text); table entries'
stat -c '%n %u:%g %a %s' /data/*
END
script www/cgi-bin/fetch <<'END'
printf 'Content-Type: text/plain\r\n\r\n'
timeout 3 wget -qO- "http://$QUERY_STRING" || echo unreachable
END

# As with wg-quick, everything but the container's own networks and the LAN goes through the tunnel.
root wireguard wireguard-go wg <<'END'
wireguard-go --foreground wg0 &
until [ -S /run/wireguard/wg0.sock ] && wg setconf wg0 /config/wg0.conf; do kill -0 $!; sleep 0.1; done
ip address add "$WIREGUARD_ADDRESSES" dev wg0
ip link set wg0 up
ip route replace "$LAN_NETWORK" via "$(ip route | awk '/^default/ { print $3 }')"
ip route add 0.0.0.0/1 dev wg0
ip route add 128.0.0.0/1 dev wg0
trap 'exit 0' TERM
wait
END

root dnsmasq dnsmasq <<<'exec dnsmasq --keep-in-foreground --log-facility=- "$@"'

root backup "$postgres/pg_dump" <<'END'
mkdir -p /var/spool/cron/crontabs
echo "$SCHEDULE backup" >/var/spool/cron/crontabs/root
exec crond -f -L /dev/stdout
END
script bin/backup <<'END'
for database in $DATABASES; do pg_dump --inserts --file "/archive/$database.sql" "$database"; done
tar -czf /archive/files.tar.gz -C /source .
END
