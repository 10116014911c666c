# shellcheck shell=bash source-path=SCRIPTDIR
# An owner's day with `stead app`: the same commands for apps from the catalog, a directory and git.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

mkdir apps cgi-bin folder repo elsewhere
cat >folder/compose.yaml <<'END'
services:
  web:
    image: 127.0.0.1:5000/app
    init: true
    environment: {TITLE: "${TITLE:-none}"}
    volumes: [data:/data]
volumes: {data: {}}
END
echo '[{"id": "entry"}]' >index.json
sed '1i x-stead-app: {name: Entry}' folder/compose.yaml >apps/entry.yaml
cp folder/compose.yaml repo
commit() { git -C repo add . && git -C repo -c user.name=a -c user.email=a@example.com commit --quiet -m "$1"; }
git -C repo init --quiet --initial-branch main
commit first
printf '#!/bin/sh\nGIT_PROJECT_ROOT=%s GIT_HTTP_EXPORT_ALL=1 exec git http-backend\n' "$PWD" >cgi-bin/git
chmod +x cgi-bin/git
busybox httpd -f -p 127.0.0.1:5000 &
push 'echo release one; exec httpd -f -h /data'

prints 'No app is installed' stead app status
eventually stead app index add own http://127.0.0.1:5000
accept -login off own/entry
(cd folder && stead compose -p folder up -d)
stead git add -poll 0 -name repo http://127.0.0.1:5000/cgi-bin/git/repo
push 'echo release two; exec httpd -f -h /data'

# The files of the working directory do not matter.
echo 'services: {other: {image: "127.0.0.1:5000/app"}}' >elsewhere/compose.yaml
app() { (cd elsewhere && stead app "$@" 2>&1) | tee -a "$WORK/said"; }

day() {
  eventually prints "^$1  *running" app list -installed
  prints '^web  *Up' app status "$1"
  prints 'release one' app logs -n 5 "$1" web
  app env "$1" TITLE=Holidays
  prints TITLE=Holidays app exec "$1" sh -c 'env | grep TITLE'
  echo 'echo before >/data/index.html' | app exec "$1"
  app domain "$1" "web:80=$1.internal"
  eventually prints before web "https://$1.internal"
  prints "https://$1.internal" app status "$1"

  # The cluster runs one image update at a time.
  (flock 9 && app update "$1") 9>lock
  prints 'release two' app logs "$1"
  app exec "$1" web sh -c 'echo after >/data/index.html'
  prints update app history "$1"
  app undo -yes "$1"
  prints 'release one' app logs "$1"
  prints before app exec "$1" cat /data/index.html

  app restart "$1"
  app stop "$1"
  prints "^$1  *stopped" app status
  refused "stead app start $1" app exec "$1" true
  app start "$1"
  eventually prints before web "https://$1.internal"
}
days=()
for name in entry folder repo; do
  day $name </dev/null &
  days+=($!)
done
for pid in "${days[@]}"; do wait "$pid"; done

# An update deploys the newest commit, here with a second service.
sed -i '1a\  db: {image: "127.0.0.1:5000/app", init: true, command: sleep 999}' repo/compose.yaml
commit second
app update repo
refused 'db, web' app exec repo true
refused 'no service "wbe"' app logs repo wbe
app stop repo web
prints 'partly stopped' app status repo
routes() { stead ingress status 2>&1 || true; }
eventually prints 'stead app status repo' routes
app start repo web
app exec repo db killall -KILL sleep || true
eventually prints 'stead app logs repo db' app status repo
prints '^failing' app status -t '{{.Status}}' repo

# It does not bring back a commit that was undone.
version=$(app status -t '{{.Version.Number}}' repo)
sed -i 's/sleep 999/sleep 888/' repo/compose.yaml
commit third
app update repo
app undo -yes -to "$version" repo
prints 'Only the images' app update repo
prints 'sleep 999' app exec repo db ps

refused 'lists the installed apps' app update fold
refused 'omit the verb' app env set folder A=b
for name in entry folder repo; do app delete -yes $name; done
refused 'No app "folder"' app status folder
prints '^\[\]' app status -json
# Scripts match this step in the output of `job upgrade`, which has the same texts.
if grep -v 'waiting for the job' "$WORK/said" | grep -iwE '(job|task|alloc|allocation|evaluation|project)s?'; then exit 1; fi
prints 'lists the installed apps' app list
prints own/entry app list
