# shellcheck shell=bash source-path=SCRIPTDIR
# The usual dumps of PostgreSQL load, in a restore and in the test restore. For another, the owner is told once.
# timeout: 900
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

postgres_image
init_backups
database() {
  app shop "image: 'postgres:17-alpine', command: start, environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: secret},
    healthcheck: {test: pg_isready, interval: 1s, start_period: 1m}, volumes: ['db:/var/lib/postgresql/data'],
    x-stead-backup-dump: '$1'" 'volumes: {db: {}}'
}
sql() { inside shop "psql -U shop -Atc \"$1\""; }
database postgres
sql "create table notes (id serial primary key, name text); insert into notes (name) values ('kept')"
sql 'create role reader; grant select on notes to reader'
stead backup run
started=$(sql 'select pg_postmaster_start_time()')
exits 0 test_restore
said 'loaded dump'
[ "$(sql 'select pg_postmaster_start_time()')" = "$started" ]
eventually prints '^1$' eval "curl -s $STEAD_ADDR/v1/jobs | jq length"

for command in postgres 'pg_dumpall --clean --if-exists -U shop | gzip' 'pg_dump -c -U shop shop' \
  "PGPASSWORD=\$\$POSTGRES_PASSWORD pg_dump -Fc --username=\"\$\$POSTGRES_USER\""; do
  database "$command"
  exits 0 stead backup run
  not_said warning
  sql 'delete from notes'
  stead backup restore -yes -job shop -dump
  prints kept sql 'table notes'
done

sql "create function old() returns int language sql as 'select 1'; create table checked (n int check (old() = 1));
  insert into checked values (1); create or replace function old() returns int language sql as 'select 2'"
stead backup run
exits 0 test_restore
said 'failed.*ERROR: +new row'

database 'pg_dump -U shop -t notes shop'
exits 0 stead backup run
said 'warning.*cannot load'
exits 0 stead backup run
not_said warning
started=$(sql 'select pg_postmaster_start_time()')
exits 1 stead backup restore -yes -job shop -dump
[ "$(sql 'select pg_postmaster_start_time()')" = "$started" ]
exits 0 test_restore
said 'not tested'
