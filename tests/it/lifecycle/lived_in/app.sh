#!/bin/sh
# The entrypoint and the CGI program of the lived-in server's apps: app.sh [COMMAND...]
#
# The queries are `write=N`, `delete=N` and `read`, and apply to each kind of store in $STORES. The header X-App of a
# success has the app's name, its version and the ID of its start. A version N-bad writes the row -N, as a migration
# would, reports that to the monitor, and exits. With $PGDATA, the container also runs PostgreSQL.
set -eu
data=${DATA:-/data}

sql() { # KIND STATEMENT
  statements="create table if not exists $APP (n integer); $2"
  case $1 in
    sqlite) sqlite3 -cmd '.timeout 5000' "$data/app.db" "$statements" ;;
    postgres) PGCONNECT_TIMEOUT=3 PGOPTIONS=-cclient_min_messages=error psql -U postgres -qAtc "$statements" ;;
  esac
}

query() { # QUERY
  number=${1#*=}
  for kind in ${STORES:-}; do
    file=$data/rows/$number
    case $kind:$1 in
      files:write=*) mkdir -p "$data/rows" && echo "$number" >"$file" && chown 1000:1001 "$file" && chmod 640 "$file" ;;
      files:delete=*) rm "$file" ;;
      # A file counts only with its content, owner and mode.
      files:read)
        find "$data/rows" -type f -user 1000 -group 1001 -perm 640 -exec grep -H . {} + | sed -n 's|.*/\(.*\):\1$|files \1|p'
        ;;
      *:write=*) sql "$kind" "insert into $APP values ($number)" ;;
      *:delete=*) sql "$kind" "delete from $APP where n = $number" ;;
      *:read) sql "$kind" "select '$kind ' || n from $APP" ;;
    esac || return
  done
}

if [ -n "${GATEWAY_INTERFACE:-}" ]; then
  if body=$(query "${QUERY_STRING:-}" 2>&1); then header="X-App: $IDENTITY"; else header='Status: 500 Failed'; fi
  printf '%s\r\nContent-Type: text/plain\r\n\r\n%s\nend' "$header" "$body"
  exit
fi

trap exit TERM
# Only a working version accepts clients.
case ${VERSION:-} in *-bad) addresses= ;; *) addresses=0.0.0.0 ;; esac
if [ -n "${PGDATA:-}" ]; then
  chown postgres:postgres "$PGDATA"
  chmod 700 "$PGDATA"
  if [ ! -e "$PGDATA/PG_VERSION" ]; then
    su postgres -c 'initdb --no-sync --auth trust --wal-segsize 1'
    echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  fi
  # The PID of a killed server may now belong to another process.
  rm -f "$PGDATA/postmaster.pid" /tmp/.s.PGSQL.*
  su postgres -c "exec postgres -h '$addresses' -k /tmp -c shared_buffers=4MB -c jit=off -c max_wal_size=4MB -c min_wal_size=2MB" &
  database=$!
  trap 'kill -INT $database; wait $database' EXIT
  if [ -z "${APP:-}" ]; then wait; exit 1; fi
  until pg_isready -q -U postgres; do sleep 0.2; done
fi
if [ -z "$addresses" ]; then
  query "write=-${VERSION%-bad}"
  busybox wget -qO- "http://100.64.0.1:8001/$APP/$VERSION"
  exit 1
fi

IDENTITY="$APP $VERSION $(cat /proc/sys/kernel/random/uuid)"
export IDENTITY
[ $# = 0 ] || exec "$@"
case ${STORES:-} in *sqlite*)
  # An open connection keeps the newest rows in the write-ahead log.
  sql sqlite 'pragma journal_mode = wal'
  { echo "select count(*) from $APP;"; sleep 1d; } | sqlite3 -cmd '.timeout 5000' "$data/app.db" &
  ;;
esac
busybox httpd -f -p "${LISTEN:-8080}" -h "${0%/cgi-bin/*}" &
wait $!
