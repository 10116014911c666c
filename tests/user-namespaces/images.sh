#!/usr/bin/env bash
# Usage: images.sh DIR
# Writes the archives of postgres:test, nginx:test and s6:test, from the installed Debian packages. Like the images of
# registries, each starts as root, changes the owners of its data, and runs its workers as another user.
set -euo pipefail
tests=$(realpath "$(dirname "$0")/..")
. "$tests/differential/functions.sh"
mkdir -p "$1"
out=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
umask 022

add_programs() { # NAME PROGRAM…
  ldd "${@:2}" | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u | xargs cp --parents --dereference -t "$1" "${@:2}"
}

pack() { # NAME USER ID CONFIG
  printf 'root:x:0:0::/root:/bin/sh\n%s:x:%s:%s::/tmp:/bin/sh\n' "$2" "$3" "$3" >"$1/etc/passwd"
  printf 'root:x:0:\n%s:x:%s:\n' "$2" "$3" >"$1/etc/group"
  ARCHIVE=$out/$1.tar image_archive "$1:test" "$4" "$1"
}

mkdir -p postgres nginx/{etc/nginx,run,var/lib/nginx} s6/run
bash "$tests/postgres-image.sh" base.tar
tar -xOf base.tar layer.tar | tar -x -C postgres --exclude ./bin/sh
add_programs postgres /usr/bin/s6-applyuidgid
install /dev/stdin postgres/bin/entrypoint <<'END'
#!/bin/sh -e
chown postgres:postgres /bind
PATH=$PATH:/usr/bin exec s6-applyuidgid -u 999 -g 999 -G 999 start
END
pack postgres postgres 999 "$(tar -xOf base.tar --wildcards '[0-9a-f]*.json' |
  jq '.config | del(.User) | .Cmd = ["/bin/entrypoint"] | .Env += ["PGUSER=postgres"]')"

add_programs nginx /usr/sbin/nginx
cat >nginx/etc/nginx/nginx.conf <<'END'
daemon off;
user nginx;
error_log /dev/stderr;
events {}
http {
  access_log /dev/stdout;
  server {
    listen 80;
    location ~ ^/(named|bind)/ { root /; dav_methods PUT; }
  }
}
END
pack nginx nginx 101 '{"Cmd": ["sh", "-ec", "chown nginx:nginx /named /bind; exec /usr/sbin/nginx"]}'

add_programs s6 /usr/bin/s6-{svscan,supervise,svstat,log,applyuidgid}
install -D /dev/stdin s6/etc/services.d/app/run <<'END'
#!/bin/sh
exec s6-applyuidgid -u 911 -g 911 -G 911 sh -c 'echo started; exec sleep 600000'
END
install -D /dev/stdin s6/etc/services.d/app/log/run <<'END'
#!/bin/sh
exec s6-applyuidgid -u 911 -g 911 -G 911 s6-log /named/log /bind/log
END
install /dev/stdin s6/init <<'END'
#!/bin/sh -e
# s6-overlay has the same conditions.
[ $$ = 1 ]
[ "$(stat -c %u /run)" = "$(id -u)" ]
chown abc:abc /named /bind
cp -a /etc/services.d /run
exec s6-svscan /run/services.d
END
pack s6 abc 911 '{"Env": ["PATH=/usr/bin:/bin"], "Cmd": ["/init"]}'
