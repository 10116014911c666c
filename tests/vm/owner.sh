# Sourced by the scripts that act as `owner`, a user with sudo, on a Compose project with data. Their steps build on each
# other, so the first failure ends the boot.
# shellcheck shell=bash
. /srv/checks.sh
# shellcheck disable=SC2034 # read by checks.sh
fail_early=1
project=/home/owner/photos
domain=photos.example.com
data_dir=/var/lib/stead
bind_dir=$project/files

as_owner() { runuser --login owner --command "$*" </dev/null; } # COMMAND_LINE
fetch() { curl -sSf -m 10 "http://127.0.0.1:8080/$1"; }         # PATH : a file in the container of `web`
web_pid() { pgrep -of '^httpd -f -p 80 -h /$'; }
agent_pid() { systemctl show -P MainPID stead; }

prints() { # STATUS PATTERN COMMAND_LINE
  local status=0
  as_owner "$3" >/run/printed 2>&1 || status=$?
  echo "exit status $status" >>/run/printed
  cat /run/printed
  [ "$status" = "$1" ] && grep -q -- "$2" /run/printed
}

enter() { # DIRECTORY COMMAND_LINE : on a terminal; confirms a prompt
  as_owner "cd $1 && echo y | timeout 900 script --quiet --return --command ${2@Q} /dev/null"
}

use_mirror() { echo 'deb [trusted=yes] copy:/srv/mirror ./' >/etc/apt/sources.list; }

create_owner() {
  useradd --create-home --shell /bin/bash owner
  echo 'owner ALL=(ALL:ALL) NOPASSWD: ALL' >/etc/sudoers.d/owner
  echo "127.0.0.1 localhost $HOSTNAME $domain" >/etc/hosts
}

# Writes /srv/photos.tar, which is /srv/image with `VOLUME /image`, in the format of `docker save`.
create_image() (
  cd /srv/image/blobs/sha256 || exit
  digests() { grep -oE '[0-9a-f]{64}' "$1"; }
  mapfile -t blobs < <(digests "$(digests ../../index.json)")
  sed 's,"Env","Volumes":{"/image":{}}\,&,' "${blobs[0]}" >/run/config.json
  printf '[{"Config":"config.json","RepoTags":["photos:1"],"Layers":["%s","%s"]}]' "${blobs[@]:1}" >/run/manifest.json
  tar --create --file /srv/photos.tar "${blobs[@]:1}" --directory /run config.json manifest.json
)

# Both services log their stop to `stops` in the bind mount, with the uptime. `web` takes as many seconds as the file
# `delay` specifies, and then needs `db`.
create_project() {
  create_image
  install -d -o owner "$project" "$bind_dir"
  echo 0 >"$bind_dir/delay"
  cat >"$bind_dir/service.sh" <<'END'
name=$1
log() { echo "$(busybox cut -d' ' -f1 /proc/uptime) $name $*" >>/bind/stops; }
stop() {
  log "received $1"
  if [ "$name" = web ]; then
    sleep "$(cat /bind/delay)"
    busybox timeout 20 busybox wget -qO /dev/null http://db/ && log "reached db"
  fi
  log exited
  exit
}
for signal in TERM USR1 USR2; do trap "stop $signal" $signal; done
httpd -f -p 80 -h "$2" &
wait
END
  cat >"$project/compose.yaml" <<END
services:
  web:
    image: docker-archive:/srv/photos.tar
    command: [/bind/service.sh, web, /]
    restart: always
    depends_on: [db]
    stop_signal: SIGUSR1
    stop_grace_period: 150s
    ports: ["8080:80"]
    volumes: ["named:/named", "$bind_dir:/bind"]
  db:
    image: oci:/srv/image:web
    command: [/bind/service.sh, db, /www]
    restart: always
    stop_signal: SIGUSR2
    expose: [80]
    volumes: ["$bind_dir:/bind"]
volumes:
  named:
END
  mkdir -p /etc/stead
  cat >/etc/stead/tests.hcl <<'END'
ingress {
  acme { directory = "local" }
}
plugin "docker" {
  config {
    volumes { enabled = true }
  }
}
END
}

# The services never write these files, so an empty replacement of a volume cannot pass for the original.
write_data() {
  local kind pid
  pid=$(web_pid) || return
  for kind in named bind image; do nsenter --all --target "$pid" /bin/sh -c "echo $kind data >/$kind/marker" || return; done
}
serves_data() { [ "$(fetch '{named,bind,image}/marker')" = $'named data\nbind data\nimage data' ]; }
stores_data() {
  [ "$(find "$data_dir/host_volumes" "$bind_dir" -name marker -not -path '*trash*' -exec cat {} + | sort)" = \
    $'bind data\nimage data\nnamed data' ]
}

serves_https() { # verifies the certificate against the local CA
  stead ingress ca >/run/ca.pem && curl -sSf -m 30 --cacert /run/ca.pem "https://$domain/named/marker" | grep 'named data'
}

start_project() { # [FLAG…]
  ok "the project starts" as_owner "cd $project && sudo stead compose up $*"
  until_ok "data is written to a named volume, a bind mount and an image's VOLUME" write_data
}

runs_from() { # BINARY OTHER_BINARY
  [ "$(systemctl is-enabled stead)" = enabled ] && systemctl is-active stead &&
    [ "/proc/$(agent_pid)/exe" -ef "$1" ] && [ ! -e "$2" ] && [ -s /etc/stead/stead.hcl ]
}
is_in_state() { # none|package|setup
  case $1 in
    package) runs_from /usr/bin/stead /usr/local/bin/stead && dpkg --status stead | grep 'ok installed' ;;
    setup) runs_from /usr/local/bin/stead /usr/bin/stead ;;
    none)
      [ ! -e /usr/bin/stead ] && [ ! -e /usr/local/bin/stead ] && ! systemctl is-active stead &&
        ! pgrep -a '^(stead|httpd)' && ! web_pid && ! grep " $data_dir/" /proc/mounts
      ;;
  esac
}
check_state() { # none|package|setup
  until_ok "  the installation is: $1" is_in_state "$1"
  if [ "$1" = none ]; then ok "  the data is stored" stores_data; else until_ok "  the data is served" serves_data; fi
}
