#!/usr/bin/env bash
# Prints an image layer of the lived-in server, built from installed programs: layer.sh NAME ROOT_DIR [PROGRAM...]
set -euo pipefail
umask 022
root=$2
mkdir -p "$root/bin"
postgres=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 | sort -V | tail -n 1)

# Copies the libraries of programs. A static program has none.
libraries() { { ldd "$@" 2>/dev/null || true; } | awk '/\/.* \(0x/ { print $(NF - 1) }' | sort -u | xargs -r cp --parents -Lt "$root"; }
programs() { cp -Lt "$root/bin" "$@"; libraries "$@"; }

case $1 in
  base)
    programs /bin/busybox /usr/bin/sqlite3 "$postgres/bin/psql"
    for applet in $(busybox --list); do [ "$applet" = busybox ] || ln -s busybox "$root/bin/$applet"; done
    install -D "$(dirname "$0")/app.sh" "$root/app/cgi-bin/app"
    mkdir -m 1777 "$root/tmp"
    mkdir -p "$root"/{etc,run,var}
    ln -s ../run "$root/var/run"
    printf 'root:x:0:0::/tmp:/bin/sh\npostgres:x:999:999::/tmp:/bin/sh\n' >"$root/etc/passwd"
    printf 'root:x:0:\npostgres:x:999:\n' >"$root/etc/group"
    ;;
  postgres)
    files=("$postgres"/bin/{postgres,initdb,pg_dump,pg_dumpall,pg_isready})
    ln -st "$root/bin" "${files[@]}"
    files+=("$postgres"/lib/{dict_snowball,plpgsql}.so)
    cp --parents -rt "$root" "${files[@]}" "/usr/share/postgresql/${postgres##*/}"
    rm -rf "$root"/usr/share/postgresql/*/man
    libraries "${files[@]}"
    mkdir -p "$root/var/lib/postgresql/data"
    # The base layer has the libraries of psql.
    (cd "$root/../base" && find lib* -type f) | (cd "$root" && xargs rm -f)
    ;;
  wireguard)
    programs "$(type -P wireguard-go)"
    # The tunnel has no peer, so only private addresses remain reachable.
    install /dev/stdin "$root/bin/vpn" <<'END'
#!/bin/sh -e
trap exit TERM
wireguard-go --foreground wg0 &
until ip link set wg0 up; do kill -0 $!; sleep 0.1; done
gateway=$(ip route | awk '/^default/ { print $3 }')
for range in 100.64.0.0/10 172.16.0.0/12; do ip route replace $range via "$gateway"; done
for range in 0.0.0.0/1 128.0.0.0/1; do ip route add $range dev wg0; done
wait
END
    ;;
  buildkit)
    programs "$(type -P runc)"
    install -Dt "$root/usr/bin" "${@:3}"
    ;;
  *) programs "${@:3}" ;;
esac
tar --create --numeric-owner --directory "$root" .
