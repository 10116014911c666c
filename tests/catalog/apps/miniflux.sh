# shellcheck shell=bash source-path=SCRIPTDIR
# Miniflux keeps its categories in PostgreSQL.
# programs: miniflux-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

as_admin() { api "/v1$1" -u "admin:$(password_of miniflux)" "${@:2}"; }
write() { as_admin /categories --json "{\"title\": \"$1\"}"; }
records() { as_admin /categories; }
version() { as_admin /version; }

postgres_files
# The migrations create this extension.
cp --parents -t db /usr/lib/postgresql/*/lib/hstore.so
publish "$(image_of db)" "$(<db.json)" db
lifecycle '{"User": "65534", "Cmd": ["/usr/bin/miniflux"], "Env": ["LISTEN_ADDR=0.0.0.0:8080"]}'
restore_dump
