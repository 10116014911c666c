# shellcheck shell=bash source-path=SCRIPTDIR
# A sleeping PostgreSQL without a health check is dumped. Other data is saved without a start.
# agent: ingress { traefik_tags = true }
# shellcheck source=functions.sh
. "$HARNESS/../sleeping/functions.sh"

mkdir db
bash "$HARNESS/../postgres-image.sh" postgres.tar
tar -xOf postgres.tar layer.tar | tar -x -C db --exclude ./bin/sh
cat >db/bin/start <<'END'
#!/bin/sh -e
[ -e "$PGDATA/PG_VERSION" ] || initdb --no-sync --auth trust --username postgres
sleep 3
exec postgres -c unix_socket_directories=/tmp -c jit=off
END
image postgres:test "$(tar -xOf postgres.tar --wildcards '[0-9a-f]*.json' | jq .config)" db
project 2s <<'END'
image: postgres:test
volumes: ["other:/var/lib/postgresql/data"]
x-stead-backup-dump: pg_dump -U postgres postgres
END
compose up -d
sql() { compose exec -T db sh -c 'until pg_isready -q; do sleep 0.2; done; exec psql -U postgres "$@"' sh "$@"; }
sql -c "create table notes as select 'kept'"
echo saved >"$(data_dir)/note"

# Only the node knows the path of this job's data.
mkdir "$WORK/files-host"
cat >files.hcl <<END
job "files" {
  meta { stead_sleep_after = "2s" }
  group "files" {
    update { min_healthy_time = "1s" }
    network {
      port "http" { to = 80 }
    }
    service {
      name = "files"
      port = "http"
      tags = ["traefik.enable=true", "traefik.http.routers.files.rule=Host(\`files.internal\`)"]
    }
    task "files" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image   = "bb:1"
        ports   = ["http"]
        volumes = ["$WORK/files-\${node.unique.name}:/data"]
        args    = ["sh", "-c", "echo started >>/data/log; exec httpd -f -h /data"]
      }
    }
  }
}
END
stead job run files.hcl
falls_asleep
restart_agent KILL
stead backup init -no-backup "$WORK/backups"
stead backup run
[ "$(<"$WORK/files-host/log")" = started ]
falls_asleep

sql -c 'drop table notes'
stead backup restore -yes -volume demo.db.db | tee restored
sql <"$(grep -o "$WORK/[^ ]*[.]dump" restored | tail -n 1)"
prints kept sql -c 'table notes'

# The observation of a restored job outlasts its idle time.
falls_asleep
echo changed | tee "$(data_dir)/note" "$WORK/files-host/log"
stead backup restore -yes -job demo
prints saved page note
stead backup restore -yes -job files
[ "$(web --location http://files.internal/log | sort -u)" = started ]
