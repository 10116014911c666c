# shellcheck shell=bash
# A site with a writable mount, from both kinds of HTTP server.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
install -D /dev/stdin "$WORK/cgi-bin/git" <<END
#!/bin/sh
GIT_PROJECT_ROOT=$WORK GIT_HTTP_EXPORT_ALL=1 exec git http-backend
END
mv "$WORK"/site.git/hooks/post-update{.sample,}
busybox httpd -p 127.0.0.1:9000 -h "$WORK"
sed -i 's/:ro//' compose.yaml
cat >>compose.yaml <<'END'
    environment: ["PASSWORD=${PASSWORD:?}"]
END
echo PASSWORD=original >"$WORK/values"
push first
stead git add -poll 0 -env-file "$WORK/values" http://127.0.0.1:9000/cgi-bin/git/site.git
inside web 'echo mine >/www/upload'
stead backup init -no-backup "$WORK/backups"
stead backup run
echo two >html/index.html
push second
stead git update -url http://127.0.0.1:9000/site.git site
[ "$(page)" = two ]
refuses 'older code' stead git deploy -commit "$(git rev-parse HEAD~)" site
stead git deploy -yes site
[ "$(page)" = one ]

# The writes of a commit that crashes are taken back.
sed -i 's|command:.*|command: sh -c "echo >>/www/starts; exit 1"|' compose.yaml
refuses 'The previous commit is running' deploy broken
[ "$(page)" = one ]
inside web 'test ! -e /www/starts'
git reset -q --hard HEAD~

# A push does not bring back a deleted project. A user does, with its data and its password.
notify() { curl -fsS -d '{}' -H "X-Gitlab-Token: $(field .WebhookSecret)" "$STEAD_ADDR/ui/git/site@default/webhook"; }
stead project delete -yes site
prints 'was deleted' field .Problem
push ignored
notify
eventually prints blocked field .Status
refuses '' page
stead git deploy site
[ "$(page) $(inside web 'cat /www/upload; env | grep PASSWORD' | xargs)" = "two mine PASSWORD=original" ]
echo '*.png filter=lfs' >.gitattributes
push followed
notify
ends deployed
prints 'Git LFS' field '.Deployments[0].Message'

# A restore replaces a commit that is not healthy yet. That is no success, and is not rolled back.
echo '    healthcheck: {test: "false", start_period: 5m}' >>compose.yaml
push hangs
notify
eventually prints "$(git rev-parse HEAD)" field .CurrentCommit
stead backup restore -yes -job site
ends failed
prints 'later change stays' field '.Deployments[0].Message'
[ "$(page)" = one ]
