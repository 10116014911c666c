# shellcheck shell=bash source-path=SCRIPTDIR
# The PostgreSQL dumps of a built-in entry and of a template reach a backup, and can be imported.
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

mkdir -p db app/usr/bin blueprints/shop
bash "$HARNESS/../postgres-image.sh" postgres.tar
tar -xOf postgres.tar layer.tar | tar -x -C db --exclude ./bin/sh
cat >db/bin/start <<'END'
#!/bin/sh -e
[ -e "$PGDATA/PG_VERSION" ] || initdb --no-sync --auth trust --username "$POSTGRES_USER"
exec postgres -c unix_socket_directories=/tmp -c jit=off
END
image postgres:17-alpine "$(tar -xOf postgres.tar --wildcards '[0-9a-f]*.json' | jq .config)" db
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

sql() { compose -p "$app" exec -T db psql -U "$app" postgres "$@"; }
for app in miniflux shop; do sql -c "create table notes as select 'kept'"; done
stead backup init -no-backup "$WORK/backups"
stead backup run
for app in miniflux shop; do
  sql -c 'drop table notes'
  stead backup restore -yes -volume "$app.db.db" | tee restored
  sql <"$(grep -o "$WORK/[^ ]*[.]dump" restored | tail -n 1)"
  prints kept sql -c 'table notes'
done
