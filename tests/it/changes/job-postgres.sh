# shellcheck shell=bash
# With `-rollback`, a job file whose migration crashes returns with every row. Without it, the data stays migrated.
# Argument: together|apart, for one group or two.
# timeout: 580
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
bash "$HARNESS/../postgres-image.sh" "$ARCHIVE"
add_layer
APP=postgres publish 1 "$(jq '.Cmd = ["sh", "-ec", "[ -e $PGDATA/PG_VERSION ] || initdb --no-sync --auth trust
  echo host all all all trust >>$PGDATA/pg_hba.conf; exec postgres -h 0.0.0.0 -k /tmp -c jit=off"]' <<<"$config")"
# Usage: migration TAG SQL COMMAND
migration() {
  publish "$1" "$(jq --arg tag "$1" --arg sql "$2" --arg next "$3" '.Volumes = {} | .StopSignal = "SIGKILL" |
    .Env = [.Env[0], "VERSION=" + $tag, "SQL=" + $sql] |
    .Cmd = ["sh", "-ec", "until pg_isready; do sleep 0.2; done; psql -c \"$SQL\"; " + $next]' <<<"$config")"
}
migration 1 'create table if not exists notes (name text)' 'httpd -f -p 8080 -h /etc'
migration 2 'alter table notes drop column if exists name' 'exit 1'
migration 3 'alter table notes add column if not exists stars int default 5' 'httpd -f -p 8080 -h /etc'
install -d -o 999 -m 700 db
host=127.0.0.1 next_group='' db_group=all
if [ "$1" = apart ]; then
  host=rows.service.consul db_group=db
  next_group=$(printf '%s\n' '}' 'group "db" {' 'network {' 'mode = "bridge"' 'port "sql" { to = 5432 }' '}' \
    'service {' 'name = "rows"' 'port = "sql"' 'address_mode = "alloc"' '}')
fi
cat >job.hcl <<END
variable "tag" {}
job "demo" {
  meta { stead_auto_update_observe = "3s" }
  update { min_healthy_time = "2s" }
  group "all" {
    network {
      mode = "bridge"
      port "http" { to = 8080 }
    }
    service {
      provider = "nomad"
      port     = "http"
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "web" {
      driver = "docker"
      env { PGHOST = "$host" }
      config { image = "$REGISTRY/demo:\${var.tag}" }
    }
    $next_group
    task "db" {
      driver = "docker"
      config {
        image   = "$REGISTRY/postgres:1"
        volumes = ["$PWD/db:/var/lib/postgresql/data"]
      }
    }
  }
}
END
in_task() { stead alloc exec -i=false -t=false -group "$1" -task "$2" -job demo "${@:3}"; }
sql() { in_task $db_group db psql -Atc "$1"; }
serves() { is "$(in_task all web sh -c "echo \$VERSION") $(sql 'table notes' | xargs)" "$1"; }

stead job run -rollback -var tag=1 job.hcl
sql "insert into notes values ('a'), ('b')"
exits 1 'with its data' stead job run -rollback -var tag=2 job.hcl
serves '1 a b'

stead job run -rollback -var tag=3 job.hcl
serves '3 a|5 b|5'
stead app undo -yes demo
serves '1 a b'

# Another app may have written to the database.
if [ "$1" = apart ]; then
  stead var put nomad/jobs/other url=postgres://rows.service.consul/other
  exits 1 'the data stays' stead job run -rollback -var tag=2 job.hcl
  stead app undo -yes -to "$(api changes?job=demo | jq '.[0].Offer.Version')" demo
  serves '1 a b'
fi

stead job run -detach -var tag=2 job.hcl
eventually exits 1 '"name" does not exist' sql 'select name from notes'
is "$(last_change)" applied
