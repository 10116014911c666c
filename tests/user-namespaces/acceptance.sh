# Runs PostgreSQL, nginx and s6 in a user namespace. Sourced by apps.sh and by tests/vm/user-namespaces.sh.
# shellcheck shell=bash
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
#
# The caller provides `ok` and `until_ok`, a new server at 192.168.77.2, the network namespace `lan` with 192.168.77.1, and
# the output of images.sh in $WORK/images.

project=$WORK/apps/demo
declare -A users=([postgres]=999 [nginx]=101 [s6]=911)
# The node that runs the project: its address, and the paths of its volumes and bind mounts on this host.
address=192.168.77.2 volumes=$DATA_DIR/host_volumes binds=$project

compose() { stead compose -f "$project/compose.yaml" "$@" </dev/null; }
sql() { compose exec -T postgres psql -qAt -v ON_ERROR_STOP=1 -c "$1"; }
web() { curl -sSf -m 20 "http://$address:8080/$1" "${@:2}"; }
is() { "${@:2}" | xargs | diff <(echo "$1") -; } # WORDS COMMAND…
owners() { find "$@" -printf '%U:%G\n' | sort -u; }
host_ids() { ps -o uid=,gid= -p "$(pgrep -d, --nslist pid --ns "$(pgrep -o "^$1")")" | xargs -n1 | sort -nu; } # SERVICE
is_remapped() { [ "$(host_ids "$1" | tee /dev/stderr | head -n 1)" -gt 65535 ]; }
is_not_remapped() { host_ids "$1" | grep -x "${users[$1]}"; }
has_second_node() { stead node status | grep ' two .* ready'; }
volume_of() { echo "$volumes/$(stead volume status -type host -verbose | awk -v name="demo_$1" '$2 == name { print $1 }')"; }

write_project() { # TOP_LEVEL_KEY
  install -D -m 644 /dev/stdin "$project/compose.yaml" <<END
$1
services:
  postgres:
    image: postgres:test
    volumes: [postgres:/var/lib/postgresql/data, ./postgres:/bind]
    stop_grace_period: 1m
    x-stead-backup-dump: pg_dump postgres
  nginx: {image: nginx:test, volumes: [nginx:/named, ./nginx:/bind], ports: ["8080:80"]}
  s6: {image: s6:test, volumes: [s6:/named, ./s6:/bind]}
volumes: {postgres: {}, nginx: {}, s6: {}}
END
}

write_data() { # WORD
  sql "update named set v = '$1'; update bind set v = '$1'" &&
    web named/note -X PUT -d "$1" && web bind/note -X PUT -d "$1" &&
    compose exec -T -u abc s6 sh -c "echo $1 | tee /named/note /bind/note"
}

read_data() {
  sql 'table named union all table bind'
  web '{named,bind}/note' -w '\n'
  compose exec -T -u abc s6 cat /named/note /bind/note
}

check() { # PROCESS_CHECK OLD_WORD NEW_WORD
  local service id
  until_ok "  all six mounts have the data" is "$2 $2 $2 $2 $2 $2" read_data
  ok "  and are writable" write_data "$3"
  until_ok "  s6 supervises its service" is true compose exec -T s6 s6-svstat -u /run/services.d/app
  for service in "${!users[@]}"; do
    id=${users[$service]}
    ok "  $service ${1//_/ }" "$1" "$service"
    ok "  its files belong to $id on disk" is "$id:$id" owners "$(volume_of "$service")" "$binds/$service"
  done
}

check_commands() {
  ok "exec runs as the container's root" is '0 0' compose exec -T s6 sh -c 'id -u; touch /bind/exec; stat -c %u /init'
  ok "run has the project's range" is "$(compose exec -T s6 cat /proc/self/uid_map | xargs)" \
    compose run -T --rm s6 sh -c 'touch /bind/run; cat /proc/self/uid_map'
  ok "cp writes to a bind mount" compose cp "$project/compose.yaml" s6:/bind/cp
  ok "  all three files belong to root on disk" is 0:0 owners "$binds"/s6/{exec,run,cp}
  rm "$binds"/s6/{exec,run,cp}
  ok "cp writes to a running container" compose cp "$project/compose.yaml" s6:/running
  ok "stop" compose stop s6
  ok "cp writes to a stopped container" compose cp "$project/compose.yaml" s6:/stopped
  ok "start" compose start s6
  ok "  its root owns both files" is '0:0 0:0' compose exec -T s6 stat -c %u:%g /running /stopped
  ok "cp reads the container's owners" is 911/911 archived_owner
}

archived_owner() { compose cp s6:/named/note - | tar -tv --numeric-owner | awk '{ print $2 }'; }

has_dump() { # WORD
  stead backup restore -yes -volume demo.postgres.postgres | grep -o '/[^ ]*[.]dump' | tail -n 1 | xargs grep -x "$1"
}

start_second_node() {
  mkdir "$WORK/apps-two"
  cat >"$WORK/two.hcl" <<END
name      = "two"
data_dir  = "$WORK/two"
bind_addr = "192.168.77.1"
addresses { http = "127.0.0.1" }
tls { rpc = true }
mesh { enabled = false }
client {
  enabled           = true
  servers           = ["192.168.77.2"]
  cgroup_parent     = "${WORK##*/}-two"
  cpu_total_compute = 20000
}
END
  # shellcheck disable=SC2016 # the inner shell expands them
  nsenter --net=/run/netns/lan unshare --mount sh -ec 'mount --bind "$0/apps-two" "$0/apps"; mount -t tmpfs run /run
    exec stead agent -config "$0/two.hcl" -join-token "$1"' "$WORK" "$(stead operator join-token -client)" >"$WORK/two.log" 2>&1 &
  until_ok "a second node joins" has_second_node
}

for service in "${!users[@]}"; do until_ok "the image of $service is loaded" stead image load "$WORK/images/$service.tar"; done
write_project ''
ok "a project without the key starts" compose up -d
until_ok "  PostgreSQL has a tablespace on its bind mount" sql "create tablespace bind location '/bind'"
ok "  and a table on each mount" sql "create table named as select '' v; create table bind tablespace bind as table named"
until_ok "  the apps store data" write_data first
check is_remapped first on
check_commands

write_project 'x-stead-user-namespace: off'
ok "the namespace is turned off" compose up -d
check is_not_remapped on off
write_project 'x-stead-user-namespace: required'
ok "and on" compose up -d
check is_remapped off saved

ok "a backup succeeds" stead backup init "$WORK/backups"
ok "  the data changes" write_data damaged
ok "  the dump has the earlier rows" has_dump saved
ok "the project is restored" stead backup restore -yes -job demo
check is_remapped saved restored

start_second_node
ok "the project moves" stead job move demo two
address=192.168.77.1 volumes=$WORK/two/host_volumes binds=$WORK/apps-two/demo
check is_remapped restored moved
ok "down" compose down
