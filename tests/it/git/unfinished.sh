# shellcheck shell=bash
# An unfinished deployment is neither a success nor part of a good backup.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
push first
good=$(git rev-parse HEAD)
stead git add -poll 0 "$URL"
stead backup init -no-backup "$WORK/backups"
starts() {
  push "$1"
  stead git deploy -detach site
  eventually prints "$(git rev-parse HEAD)" field .CurrentCommit
}

# A backup waits for the rollback.
echo broken >html/index.html
sed -i 's/httpd -f/httpd --wrong/' compose.yaml
starts broken
stead backup run
[ "$(field .CurrentCommit)" = "$good" ]
ends failed
stead backup restore -yes -job site
[ "$(page) $(field .CurrentCommit)" = "one $good" ]

# It does not wait for a stopped project, whose commit does not count as deployed.
git reset -q --hard "$good"
echo '    healthcheck: {test: "false", start_period: 5m}' >>compose.yaml
starts hangs
eventually prints 'waiting for the job' stead git logs site 3
stead project stop site
restart_agent KILL
ends failed
prints 'before the new version was verified' field '.Deployments[0].Message'
stead backup run
