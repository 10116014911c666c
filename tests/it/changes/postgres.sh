# shellcheck shell=bash
# Gitea on PostgreSQL survives failed migrations from each source, and a successful one is undone.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# programs: gitea
# timeout: 580
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
# A login needs ACLs.
sed -i '/^acl/s/false/true/' "$WORK/agent.hcl"
export STEAD_ADDR=unix://$WORK/data/api.sock
restart_agent TERM
serve_git

bash "$HARNESS/../postgres-image.sh" "$ARCHIVE"
add_layer
APP=postgres publish 1 "$(jq '.Cmd = ["sh", "-ec", "[ -e $PGDATA/PG_VERSION ] || initdb --no-sync --auth trust -E UTF8
  echo host all all all trust >>$PGDATA/pg_hba.conf; exec postgres -h 0.0.0.0 -k /tmp -c jit=off -c fsync=off"]' <<<"$config")"
bash "$HARNESS/../catalog/image.sh" gitea "$ARCHIVE" "$(type -P gitea)"
add_layer

# Usage: migration TAG SQL COMMAND
migration() {
  publish "$1" "$(jq --arg tag "$1" --arg sql "$2" --arg next "$3" '.Env += ["VERSION=" + $tag, "SQL=" + $sql] |
    .Cmd = ["sh", "-ec", "/usr/lib/postgresql/*/bin/psql -h db -U postgres -c \"$SQL\"; " + $next]' <<<"$config")"
}
# The request shows that the migration has run, and no rollback undoes it.
broken() {
  migration "$1" 'alter table "user" drop column name; update version set version = 9999' \
    "wget -qO- http://192.168.77.1:5000/migrated-$1; exit 1"
}
on_lan busybox httpd -f -vv -p 5000 -h "$WORK/www" 2>"$WORK/requests" &
migration 1.0.0 'select 1' 'exec gitea -c /etc/gitea/app.ini web'
cat >compose.yaml <<'END'
volumes: {db: {}, files: {}, config: {}}
services:
  db:
    image: 127.0.0.1:5000/postgres:1
    restart: always
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready, interval: 1s, start_period: 1m}
  web:
    image: 127.0.0.1:5000/demo:${TAG:-1.0.0}
    restart: always
    depends_on: {db: {condition: service_healthy}}
    volumes: ["files:/var/lib/gitea", "config:/etc/gitea"]
    healthcheck: {test: "wget -qO- http://127.0.0.1:3000/api/healthz", interval: 1s, start_period: 2m}
    x-stead-auto-update: minor
    x-stead-auto-update-interval: 1m
    x-stead-auto-update-observe: 5s
    environment:
      GITEA__database__DB_TYPE: postgres
      GITEA__database__HOST: db:5432
      GITEA__database__NAME: postgres
      GITEA__database__USER: postgres
      GITEA__security__INSTALL_LOCK: "true"
      GITEA__server__DISABLE_SSH: "true"
END
follow -domain web:3000=demo.internal
inside 'gitea -c /etc/gitea/app.ini admin user create --admin --username anna --password tiger-lily --email anna@example.com'

rows=()
add_row() {
  answers 200 demo.internal
  rows+=("row${#rows[@]}")
  visit -f -u anna:tiger-lily --json "{\"username\": \"${rows[-1]}\"}" https://demo.internal/api/v1/orgs
}
names() { jq -r '.[].name' | sort | xargs; }
serves() { is "$(value VERSION) $(inside 'wget -qO- http://127.0.0.1:3000/api/v1/orgs' | names)" "$*"; }

# The site returns with every row within a minute of the migration to this tag.
recovers() {
  eventually grep -q "migrated-$1" "$WORK/requests"
  local start=$SECONDS
  eventually is_idle
  answers 200 demo.internal
  echo "the site has returned $((SECONDS - start)) s after the migration to $1"
  ((SECONDS - start < 60))
  is "$(visit https://demo.internal/api/v1/orgs | names)" "${rows[*]}"
  serves 1.0.0 "${rows[@]}"
  add_row
}
add_row
serves 1.0.0 "${rows[@]}"

broken 2.0.0
sed -i s/-1.0.0/-2.0.0/ compose.yaml
commit
stead git deploy -detach demo
recovers 2.0.0
eventually prints failed repository '.Deployments[0].Status'
git reset -q --hard HEAD~

broken 3.0.0
stead project env -detach demo TAG=3.0.0
recovers 3.0.0

broken 1.1.0
stead job outdated
recovers 1.1.0
alerted update-rolled-back

new_tables() { inside "psql -Atc \"select count(*) from pg_tables where tablename = 'ribbon'\"" db; }
migration 4.0.0 'create table if not exists ribbon ()' 'exec gitea -c /etc/gitea/app.ini web'
old_version=$(version) old_rows=${rows[*]}
stead project env demo TAG=4.0.0
add_row
stead undo -yes demo
serves 1.0.0 "$old_rows"
is "$(new_tables)" 0
stead undo -yes demo
serves 4.0.0 "${rows[@]}"
is "$(new_tables)" 1

echo 'x-stead-login: true' >>compose.yaml
commit
stead git deploy demo
stead project domain -yes demo web:3000=added.internal
answers 401 added.internal
stead undo -yes -to "$old_version" demo
serves 1.0.0 "$old_rows"
answers 401 demo.internal
answers 401 added.internal
