# shellcheck shell=bash
# programs: gitea
# A private repository in Gitea with its webhook, and one behind OpenSSH that is polled.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
export GITEA_WORK_DIR=$WORK/gitea
install -D /dev/stdin "$GITEA_WORK_DIR/custom/conf/app.ini" <<'END'
RUN_USER = nobody
[server]
HTTP_ADDR = 127.0.0.1
DISABLE_SSH = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[webhook]
ALLOWED_HOST_LIST = loopback
[cron.update_checker]
ENABLED = false
END
cp "$(type -P gitea)" "$GITEA_WORK_DIR"
chown -R nobody "$GITEA_WORK_DIR"
gitea() {
  env -C "$GITEA_WORK_DIR" HOME="$GITEA_WORK_DIR" TMPDIR="$GITEA_WORK_DIR" USER=nobody \
    setpriv --reuid nobody --regid nogroup --clear-groups ./gitea "$@"
}
gitea migrate >"$WORK/gitea.log"
gitea admin user create --username anna --password long-enough --email anna@example.com --must-change-password=false
gitea admin user generate-access-token --username anna --scopes all --raw | tail -n 1 >"$WORK/token"
gitea web >>"$WORK/gitea.log" 2>&1 &
forge() { curl -fs -o /dev/null -H "Authorization: token $(<"$WORK/token")" --json "$2" "http://127.0.0.1:3000/api/v1/$1"; }
eventually forge user/repos '{"name": "site", "private": true}'
git remote set-url origin http://anna:long-enough@127.0.0.1:3000/anna/site.git
push first
refuses 'private or does not exist' stead git add -poll 0 http://127.0.0.1:3000/anna/site.git
stead git update -access-token-file "$WORK/token" site
hook=$STEAD_ADDR/ui/git/site@default/webhook secret=$(field .WebhookSecret)
forge repos/anna/site/hooks "$(jq -n --arg url "$hook" --arg secret "$secret" \
  '{type: "gitea", active: true, events: ["push"], config: {$url, $secret, content_type: "json"}}')"
echo two >html/index.html
git commit -qa --amend -m rewritten
push forced
ends deployed
[ "$(page) $(field '.Deployments[0].Trigger')" = "two webhook" ]

# Neither a burst nor a failed commit causes further deployments.
echo '  x: [' >>compose.yaml
push broken
ends failed
deliver() { curl -s -o /dev/null -w '%{http_code}' -H "$1" -d '{}' "$hook"; }
tag=$(printf '{}' | openssl dgst -sha256 -hmac "$secret" -r | cut -d' ' -f1)
for header in "X-Hub-Signature-256: sha256=$tag" "X-Forgejo-Signature: $tag" "X-Gitlab-Token: $secret"; do
  [ "$(deliver "$header") $(deliver "${header}00")" = "202 403" ]
done
eventually prints failed field .Status
[ "$(field '.Deployments | length')" = 3 ]
refuses '' grep -rqFf "$WORK/token" "$WORK/engine.log" "$WORK/data/server"

start_sshd() {
  mkdir -p /run/sshd
  ssh-keygen -q -t ed25519 -N '' -f "$WORK/$1"
  /usr/sbin/sshd -D -e -f /dev/null -h "$WORK/$1" -o ListenAddress=127.0.0.1:2222 -o StrictModes=no \
    -o "AuthorizedKeysFile=$WORK/keys" &
  eventually prints :2222 ss -Hltn
}
start_sshd first-key
git remote set-url origin "$WORK/site.git"
git reset -q --hard HEAD~
push moved
stead git update -poll 5 -url "ssh://root@127.0.0.1:2222$WORK/site.git" site
refuses 'refused the deploy key' stead git deploy site
field .DeployKey >"$WORK/keys"
ends deployed
kill $!
wait $! || true
start_sshd second-key
refuses 'host key has changed' stead git deploy site
stead git update -accept-host-key site
