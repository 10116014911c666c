# shellcheck shell=bash
# A project keeps its site, its values and its data through good and bad commits.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
mkdir conf
echo one | tee conf/{plain,edited,dropped} single
cat >>compose.yaml <<'END'
  app:
    image: bb:1
    init: true
    command: sh -c 'grep crash /conf/plain && exit 1; exec sleep 9999'
    env_file: .env
    volumes: [./conf:/conf, "${PWD}/data:/data", ./single:/single]
END
printf 'TITLE=default\nOTHER=tracked\n' >.env
echo TITLE=given >"$WORK/values"
mkdir "$WORK/cgi-bin"
printf '#!/bin/sh\ncat >>%s/alerts; printf "Content-Type: text/plain\\r\\n\\r\\nok"\n' "$WORK" | install /dev/stdin "$WORK/cgi-bin/a"
busybox httpd -p 127.0.0.1:9000 -h "$WORK"
stead alert add webhook http://127.0.0.1:9000/cgi-bin/a
push first
stead git add -poll 0 -env-file "$WORK/values" -domain site.localhost "$URL"
[ "$(page) $(inside app 'env' | grep -c 'given\|tracked')" = "one 2" ]
inside app 'echo mine | tee /conf/edited /conf/new /data/db'
stead project env site TITLE=edited
stead backup init -no-backup "$WORK/backups"
stead backup run

while sleep 0.1; do page || echo down; done >"$WORK/pages" &
probe=$!
echo two | tee html/index.html conf/{plain,edited} single
rm conf/dropped
deploy second
has_data() { [ "$(inside app 'cat /conf/* /data/db /single' | xargs)" = "mine mine two mine two" ]; }
has_data
prints conf/edited field '.Deployments[0].Message'
prints TITLE=edited inside app env
prints site.localhost stead ingress status

# Each kind of broken commit leaves the second one running.
good=$(git rev-parse HEAD)
breaks() {
  refuses "$1" deploy broken
  [ "$(page) $(field .Status) $(field .CurrentCommit)" = "two failed $good" ]
  has_data
  git reset -q --hard "$good"
}
echo '  x: [' >>compose.yaml
breaks 'compose.yaml:'
sed -i 's|bb:1|127.0.0.1:9000/absent|' compose.yaml
breaks 'failed to pull'
echo broken >html/index.html
sed -i 's/httpd -f/httpd --wrong/' compose.yaml
breaks 'The previous commit is running'
echo crash | tee conf/{plain,added}
breaks 'app | crash'
kill "$probe"
[ "$(sort -u "$WORK/pages" | xargs)" = "one two" ]
eventually grep -q 'of site failed' "$WORK/alerts"

# A stopped project waits, and a killed agent continues.
stead project stop site
echo three >html/index.html
refuses 'is stopped' deploy third
stead project start site
eventually prints 'waiting for the job' stead git logs site 7
restart_agent KILL
ends deployed
[ "$(page)" = three ]
stead git deploy -commit "$good" site
[ "$(page)" = two ]

stead git remove site
has_data
stead backup restore -yes -job site
[ "$(page) $(inside app 'cat /conf/plain /data/db' | xargs)" = "one one mine" ]
stead git add "$URL"
[ "$(page)" = three ]
has_data
[ "$(grep -c 'failed to remove temporary' "$WORK/engine.log" || true)" = 0 ]
