# shellcheck shell=bash source-path=SCRIPTDIR
# Indexes of both formats, on a web server and in git, and the review of their entries.
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

mkdir -p www/{cgi-bin,own/apps,templates/blueprints/{site,broken}} shared
cd www || exit
cat >own/apps/files.yaml <<END
x-stead-app: {name: Files, web: "web:80", inputs: [{name: FOLDER, label: Folder}], dump: {web: echo dumped}}
services:
  web: {image: "bb:1", init: true, command: httpd -f -h /www, volumes: ["\${FOLDER}:/www:ro"]}
END
printf 'x-stead-app: {name: Crash}\nservices: {a: {image: "bb:1", command: "false"}}' >own/apps/crash.yaml
echo '{' >own/apps/broken.yaml
echo '[{"id": "files"}, {"id": "crash"}, {"id": "../up"}]' >own/index.json
cat >templates/blueprints/site/docker-compose.yml <<'END'
services:
  web:
    image: bb:1
    init: true
    command: httpd -f -h /www
    env_file: .env
    ports: ["${PORT}:80"]
    volumes: [../files/index.html:/www/index.html:ro, ../files/data:/data]
END
cat >templates/blueprints/site/template.toml <<'END'
variables = {main_domain = "${domain}", secret = "${password:32}"}
[config]
domains = [{serviceName = "web", port = 80, host = "${main_domain}"}]
env = ["ADMIN_PASSWORD=${secret}", "PORT=${randomPort}"]
mounts = [{filePath = "/index.html", content = "${secret} http://${main_domain}"}]
END
touch templates/blueprints/broken/docker-compose.yml
echo '[{"id": "site", "name": "Site"}, {"id": "broken"}]' >templates/meta.json
for name in own templates; do
  git -C $name init --quiet --initial-branch main
  git -C $name add .
  git -C $name -c user.name=a -c user.email=a@example.com commit --quiet -m entries
done
printf '#!/bin/sh\nGIT_PROJECT_ROOT=%s GIT_HTTP_EXPORT_ALL=1 exec git http-backend\n' "$PWD" >cgi-bin/git
chmod +x cgi-bin/git
busybox httpd -f -p 127.0.0.1:8000 &
server=$! url=http://127.0.0.1:8000
eventually curl -sf $url/own/index.json

refused 404 stead app index add missing $url/missing
stead app index add own $url/own
stead app index add templates $url/templates/meta.json
prints 'has 2 apps' stead app index add -git own-git $url/cgi-bin/git/own
prints 'has 1 app' stead app index add -branch main templates-git $url/cgi-bin/git/templates
refused template.toml stead app show templates/broken
refused 'similar apps: own/crash' stead app show crash

# A review covers the entry and the inputs.
echo hello >../shared/index.html
files=(-login off -domain files.internal -set "FOLDER=$WORK/demo/shared")
refused "Host path for web: $WORK/demo/shared (read-only)" stead app install "${files[@]}" own/files
digest=$(digest_of "${files[@]}" own/files)
refused changed stead app install -accept "$digest" -login off -domain files.internal -set "FOLDER=$PWD" own/files
echo '# changed' >>own/apps/files.yaml
refused changed stead app install -accept "$digest" "${files[@]}" own/files
prints 'needs a review' curl -s -X PUT -d '{"App": "own/crash"}' "$STEAD_ADDR/v1/app/install"
prints '^\[\]' stead project list -json

# Without ACLs, the login that is on by default cannot work.
refused ACL stead app install "${files[@]:2}" own-git/files
accept "${files[@]}" own-git/files
eventually prints hello web https://files.internal
prints stead_backup_dump stead job inspect files
prints 'echo dumped' stead var get nomad/jobs/files/web
refused 'Created the app' accept own/crash

accept -login off -domain site.internal templates/site
secret=$(password_of site)
eventually prints "^$secret https://site.internal" web https://site.internal
stead project delete -yes site
refused 'is not known to belong' stead app install -name site own/crash
accept -login off -domain site.internal templates/site
eventually prints "^$secret " web https://site.internal

# The name of an entry's own network can be that of another project's.
printf 'services: {db: {image: "bb:1", init: true, command: sleep 999, networks: [back]}}\nnetworks: {back: {}}' >other.yaml
compose -p my_shop -f other.yaml up -d
sed '1i x-stead-app: {name: Neighbor}
s/back/shop_back/' other.yaml >own/apps/crash.yaml
refused 'Shared network: my_shop_back, with my_shop' stead app install -name my own/crash

# A new leader has no cache, and an index that is down keeps its list.
rm -r "$WORK/data/catalog"
restart_agent KILL
eventually prints templates-git/site stead app search site
stead app index refresh own
kill $server
refused 'failed to download' stead app index refresh own
prints own/files stead app search files
stead app index remove own
refused 'not found' stead app show own/files
