#!/usr/bin/env bash
# Writes the user, paths and entry point that an app's official image documents into ROOT, and prints the image's configuration.
#
#   layout.sh ntfy|gitea|syncthing ROOT
set -euo pipefail
app=$1
root=$2
printf 'root:x:0:0::/:/bin/sh\ngit:x:1000:1000::/tmp:/bin/sh\n' >"$root/etc/passwd"
case $app in
  ntfy) config='"Entrypoint": ["ntfy"], "Env": ["PATH=/opt/bin:/bin:/usr/bin"]' ;;
  gitea)
    install -d -o 1000 -g 1000 "$root"/{etc,var/lib}/gitea
    install -m 755 /dev/stdin "$root/bin/start" <<'END'
#!/bin/sh -e
env | sed -n 's/^GITEA__\([a-z]*\)__/[\1]\n/p' >"$GITEA_APP_INI"
exec "$@"
END
    config='"Entrypoint": ["start"], "User": "1000:1000",
            "Env": ["PATH=/opt/bin:/bin:/usr/bin", "GITEA_WORK_DIR=/var/lib/gitea", "GITEA_APP_INI=/etc/gitea/app.ini"]'
    ;;
  syncthing)
    install -m 755 /dev/stdin "$root/bin/entrypoint.sh" <<'END'
#!/bin/sh -e
chown 1000:1000 "$HOME"
exec nsenter -S 1000 -G 1000 -- "$@"
END
    config='"Entrypoint": ["/bin/entrypoint.sh", "syncthing"], "Env": ["PATH=/opt/bin:/bin:/usr/bin", "HOME=/var/syncthing"]'
    ;;
  *) echo "layout.sh: unknown app $app" >&2; exit 2 ;;
esac
echo "{$config}"
