# shellcheck shell=bash disable=SC2016
# Moves a server under load, with a command that is killed in each phase, and moves it on from that host.
. "$REPO/tests/remote/lab.sh"
server server1 1
server server9 9
server server2 2
move=(server move -from root@server1 root@server9)
sql() { on "$1" stead compose -p db exec -T db psql -Atc "$2"; }
visit() { on laptop curl -fsSk -m 40 --resolve "$1.test:443:10.0.0.$2" "https://$1.test/passwd"; }
has_rows() { [ "$(sql "$1" 'select count(*) from rows where started = pg_postmaster_start_time()')" -gt 5 ]; }

# start_until PATTERN ARGUMENT...: starts stead, and returns once it has printed the pattern.
start_until() {
  echo "--- ${SECONDS}s: until '$1'"
  : >output
  on laptop setsid -w sh -c 'echo $$ >pid; exec stead "$@"' - "${@:2}" >output 2>&1 &
  command=$!
  until grep -q "$1" output; do
    kill -0 $command || grep -q "$1" output || { cat output; false; }
    sleep 0.05
  done
}
killed_at() {
  start_until "$@"
  on laptop bash -c 'kill -9 -- -$(<pid)' || true
  wait $command || true
  cat output
}

mkdir server1/srv/{db,app,site,photos,registered}
echo kept | tee server1/srv/{photos,registered}/file
echo '{}' >server1/home/auth.json
cat >server1/etc/stead/own.hcl <<'END'
name = "first"
client {
  host_volume "photos" { path = "/srv/photos" }
}
plugin "docker" {
  config {
    allow_privileged = true
    auth { config = "/root/auth.json" }
  }
}
END
cat >server1/srv/db/compose.yaml <<'END'
networks: {backend: {external: true}}
volumes: {data: {}}
services:
  db:
    image: postgres:test
    networks: [backend]
    volumes: ["data:/var/lib/postgresql/data"]
    command:
      - sh
      - -ec
      - |
        [ -e $$PGDATA/PG_VERSION ] || initdb --no-sync --auth trust
        echo host all all all trust >>$$PGDATA/pg_hba.conf
        exec postgres -h 0.0.0.0 -k /tmp -c jit=off
END
cat >server1/srv/app/compose.yaml <<'END'
networks: {backend: {external: true}}
services:
  writer:
    image: postgres:test
    init: true
    user: "0"
    stop_signal: SIGTERM
    networks: [backend]
    volumes: ["./log:/var/lib/postgresql/data"]
    environment: {PGHOST: db, PGUSER: postgres, PGCONNECT_TIMEOUT: 2}
    command: [sh, -c, "while sleep 0.2; do psql -qAtc 'insert into rows default values returning id' >>$$PGDATA/acknowledged; done"]
END
cat >server1/srv/site/compose.yaml <<'END'
services:
  web: {image: "site:1", init: true, expose: [80], command: [httpd, -f, -h, /etc]}
END
cat >server1/home/page.hcl <<'END'
job "page" {
  group "g" {
    update { min_healthy_time = "1s" }
    network {
      mode = "bridge"
      port "http" { to = 80 }
    }
    service {
      provider = "nomad"
      port     = "http"
      tags     = ["ingress=page.test"]
    }
    task "t" {
      driver = "docker"
      config {
        image = "page:1"
        init  = true
        args  = ["httpd", "-f", "-h", "/etc"]
      }
    }
  }
}
END
exits 1 'no stead server is running' stead "${move[@]}"
exits 0 'has stead' stead setup -host server1
bash "$REPO/tests/postgres-image.sh" "$WORK/postgres.tar"
for name in site page; do ARCHIVE=$name.tar image_archive $name:1 "{\"Labels\": {\"name\": \"$name\"}}"; done
for name in postgres site page; do eventually on server1 stead image load "$WORK/$name.tar"; done
on server1 bash -e <<'END'
stead var put photos album=1
printf 'type = "host"\nname = "registered"\nnode_id = "%s"\nhost_path = "/srv/registered"\n' \
  "$(stead node status -self -t '{{.ID}}')" | stead volume register -
for name in db app; do stead compose -f /srv/$name/compose.yaml up </dev/null; done
stead compose -f /srv/site/compose.yaml up -domain web=site.test </dev/null
stead job run page.hcl
END
eventually sql server1 'create table rows (id uuid default gen_random_uuid(), started timestamptz default pg_postmaster_start_time())'
eventually has_rows server1
for name in site page; do eventually visit $name 1; done

exits 1 'the same server' stead server move -from server1 10.0.0.1
exits 1 'has not moved' stead "${move[@]}" -retire
printf '#!/bin/sh\necho /srv/app\n' | install /dev/stdin server1/bin/findmnt
exits 1 'job app uses the network share /srv/app' stead "${move[@]}"
rm server1/bin/findmnt
echo 'name = "first"' >server9/etc/stead/name.hcl
exits 1 'already has a server named first' stead "${move[@]}"
rm server9/etc/stead/name.hcl
exits 0 'move these jobs.*app, db, page, site' stead "${move[@]}" -dry-run
[ "$(ls server9/etc/stead)" = lab.hcl ]
[ ! -e server1/etc/stead/00-accept-nodes.hcl ]

visitors=()
for name in site page; do
  until [ -e finished ]; do
    visit $name 1 >>visits 2>>failures || echo "$name at ${SECONDS}s" >>failures
    sleep 0.2
  done &
  visitors+=($!)
done
killed_at '==> Sending' "${move[@]}"
killed_at 'open the RPC port' "${move[@]}"

# The crash of an agent undoes the move in progress.
start_until 'copying while the jobs run' "${move[@]}"
on server9 bash -c 'kill -9 $(</run/main.pid)'
wait $command && false
cat output
has_rows server1
exits 1 'has not moved' stead "${move[@]}" -retire

for phase in 'stopping the jobs' '==> Draining' '==> Passing'; do killed_at "$phase" "${move[@]}"; done
exits 0 'has moved to root@server9' follow 'Move to new hardware' moving-data
touch finished
wait "${visitors[@]}"
diff /dev/null failures
echo "$(grep -c ^root visits) requests succeeded"
[ "$(on server1 stead var get -item album photos)" = 1 ]
on server9 stead volume moves list -json |
  jq -e 'map(select(.Status == "succeeded" and any(.Jobs[]; . == "db"))) | length == 1 and .[0].FinalBytes < .[0].SentBytes / 4'

for phase in '==> Stopping' '==> Removing'; do killed_at "$phase" "${move[@]}" -retire; done
exits 0 'is retired' follow 'Retire the old host' moving-data
[ "$(agent_pid server1)" = 0 ]

# has_everything HOST NUMBER STARTS: STARTS is the number of the database's starts so far.
has_everything() {
  on "$1" systemctl restart stead
  eventually has_rows "$1"
  sort "$1/srv/app/log/acknowledged" >acknowledged
  sql "$1" 'select id from rows' | sort | comm -23 acknowledged - | diff /dev/null -
  echo "$(wc -l <acknowledged) acknowledged rows exist"
  [ "$(sql "$1" 'select count(distinct started) from rows')" = "$3" ]
  for name in site page; do visit $name "$2"; done
  [ "$(on "$1" stead var get -item album photos)" = 1 ]
  [ "$(cat "$1"/srv/{photos,registered}/file "$1/home/auth.json" | xargs)" = 'kept kept {}' ]
  [ "$(on "$1" stead operator raft list-peers | wc -l) $(on "$1" stead node status -quiet | wc -l)" = '2 1' ]
  grep 'allow_privileged = true' "$1/etc/stead/00-copied.hcl"
  [ -z "$(grep -rE 'retry_join|"first"' "$1/etc/stead" || true)" ]
}
has_everything server9 9 2

cp laptop/home/.ssh/* server9/home/.ssh
exits 0 'has moved to server2' on server9 stead server move server2
exits 0 'is retired' on server9 stead server move -retire server2
has_everything server2 2 3

# A retired host can be the destination again.
exits 0 'has moved to server1' stead server move -overwrite -from server2 server1
eventually has_rows server1
[ "$(sql server1 'select count(distinct started) from rows')" = 4 ]
