# shellcheck shell=bash source-path=SCRIPTDIR
# The PostgreSQL dumps of a built-in entry and of a template reach a backup, and can be loaded, also by a newer version.
# programs: postgres
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

mkdir -p app/usr/bin blueprints/shop
postgres_image
# Only the database is real.
install /dev/stdin app/usr/bin/miniflux <<<'#!/bin/sh'
name=$(stead app show -json miniflux | grep -o 'miniflux/miniflux:[0-9.]*')
image "$name" '{"Cmd": ["httpd", "-f", "-p", "8080"]}' app
stead app install -domain feeds.internal miniflux

echo '[{"id": "shop"}]' >meta.json
cat >blueprints/shop/template.toml <<'END'
config.env = ["POSTGRES_USER=shop", "POSTGRES_PASSWORD=${password}"]
END
cat >blueprints/shop/docker-compose.yml <<'END'
services:
  db: {image: "postgres:17-alpine", env_file: .env, healthcheck: {test: pg_isready, start_period: 1m}}
END
busybox httpd -p 127.0.0.1:8000
stead app index add templates http://127.0.0.1:8000
accept templates/shop

sql() { compose -p "$app" exec -T db psql -U "$app" "$@"; }
for app in miniflux shop; do sql -c "create table notes as select 'kept'"; done
stead backup init -no-backup "$WORK/backups"
stead backup run
for app in miniflux shop; do
  sql -c 'drop table notes' -c 'create table later ()'
  stead backup restore -yes -job "$app" -dump
  prints kept sql -c 'table notes'
  refused 'does not exist' sql -c 'table later'
done
prints 'miniflux-1 running' states -p miniflux
[ -z "$(ls "$WORK/data/restored-dumps")" ]

app=miniflux
# A load that fails leaves the database as it was.
sql -c "create function old() returns int language sql as 'select 1'" -c 'create table checked (n int check (old() = 1))' \
  -c 'insert into checked values (1)' -c "create or replace function old() returns int language sql as 'select 2'"
stead backup run
sql -c "insert into notes values ('newer')"
refused 'client exited with code 3' stead backup restore -yes -job miniflux -dump
eventually prints newer sql -c 'table notes'
sql -c 'drop table checked'
compose -p miniflux stop miniflux
stead backup run

# The next major version cannot start on the old files.
home=$(dirname "$(dirname "$(realpath "$(command -v postgres)")")")
programs=("$home"/bin/{postgres,initdb,psql,pg_dump,pg_dumpall,pg_isready} "$home"/lib/{dict_snowball,plpgsql}.so)
ldd "${programs[@]}" | grep -o '/[^ ]* (' | cut -d' ' -f1 | xargs realpath -s | sort -u | xargs cp --parents -L -t db "${programs[@]}"
cp --parents --recursive -t db "$home"/share/{*.sql,*.txt,*.sample,*.bki,extension,timezonesets,tsearch_data,zoneinfo}
chmod -R a+rX "db/$(cut -d/ -f2 <<<"$home")"
image postgres:next "$(jq --arg path "PATH=$home/bin:/bin" '.Env[0] = $path' db.json)" db
stead project show miniflux compose.yaml | sed 's/postgres:17-alpine/postgres:next/' | stead project apply -detach miniflux -
eventually prints incompatible compose -p miniflux logs db
stead backup restore -yes -job miniflux -dump
prints 'newer.*PostgreSQL 18' sql -c 'select *, version() from notes'
stead project start miniflux
prints 'miniflux-1 running' states -p miniflux
