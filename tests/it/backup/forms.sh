# shellcheck shell=bash source-path=SCRIPTDIR
# Submits the forms of a file, of alerts and of backups, as the page's script does. The servers are real.
# programs: rclone ntfy
# shellcheck source=../../catalog/functions.sh
. "$HARNESS/../catalog/functions.sh"

page() { curl -sf -c jar -b jar "$STEAD_ADDR/ui/$1"; }
csrf=$(page backups | grep -o 'name="csrf-token" content="[^"]*' | sed 's/.*"//')

# Usage: post PATH NAME=VALUE...
post() {
  local field fields=()
  for field in "${@:2}"; do fields+=(--data-urlencode "$field"); done
  curl -s -b jar -H "x-stead-csrf: $csrf" -H "Origin: $STEAD_ADDR" -X POST "${fields[@]}" "$STEAD_ADDR/ui/$1" | tee response
  jq -e '.error == null' response
}
hidden() { jq -r .html response | grep -o "name=\"$1\" value=\"[^\"]*" | sed 's/.*"//'; }
is_idle() { curl -sf "$STEAD_ADDR/v1/backup/status" | jq -e '.Running == null'; }

mkdir -p s3/bucket sftp mail/{new,cur,tmp}
ssh-keygen -q -t ed25519 -N '' -f host_key
rclone serve s3 --addr 127.0.0.1:9000 --auth-key 'key-id,se/cr+et' s3 2>s3.log &
rclone serve sftp --addr 127.0.0.1:2022 --key host_key --user anna --pass 'a b&c' sftp 2>sftp.log &
ntfy serve --listen-http 127.0.0.1:8090 2>ntfy.log &
python3 -m aiosmtpd -n -l 127.0.0.1:2525 -c aiosmtpd.handlers.Mailbox mail &
cat >compose.yaml <<'END'
name: shop
services:
  web: {image: "bb:1", init: true, restart: always, command: sleep 999, volumes: ["files:/data", "git-files:/www:ro"]}
volumes: {files: {}, git-files: {}}
END
jq -Rs '{SetFiles: {"compose.yaml": ., "app.ini": "a\r\n"}}' compose.yaml |
  curl -s --fail-with-body -X PUT -d @- "$STEAD_ADDR/v1/project/shop"
eventually stead exec shop sh -c 'seq 300000 >/data/rows'

# The editor opens the file that it would replace, and keeps its line breaks.
page 'projects/shop@default/compose?file=./app.ini' | grep -c 'Delete this file'
edit=(file=app.ini opened=1 $'source=b\r\n')
post projects/shop@default/compose "${edit[@]}"
post projects/shop@default/compose/apply "${edit[@]}" "planned=$(hidden planned)"
curl -sf "$STEAD_ADDR/v1/project/shop?reveal=true" | jq -e '.Definition.Files["app.ini"] == "b\r\n"'

eventually post alerts/new kind=ntfy name=ntfy url=http://127.0.0.1:8090/topic
curl -sf 'http://127.0.0.1:8090/topic/json?poll=1' | grep -i test
email=(alerts/new kind=email name=email url=127.0.0.1:2525 'to=a@example.com, b@example.com')
eventually post "${email[@]}" security=none dry_run=true
refused STARTTLS post "${email[@]}" security=starttls
post "${email[@]}" security=none
grep -r 'X-RcptTo: a@example.com, b@example.com' mail/new

s3=(kind=s3 server=http://127.0.0.1:9000 path=bucket/stead user=key-id daily=99)
eventually post backups/setup/test "${s3[@]}" secret=se/cr+et
key=$(hidden new_key)
post backups/setup "${s3[@]}" secret=se/cr+et "new_key=$key"
eventually is_idle

page 'backups/setup?target=second' | grep -c 'name="daily" value="99"'
sftp=(target=second kind=sftp server=127.0.0.1:2022 path=stead user=anna 'secret=a b&c')
refused 'holds no backups' post backups/setup/test "${sftp[@]}" "key=$key"
post backups/setup/test "${sftp[@]}"
post backups/setup "${sftp[@]}" "new_host_key=$(hidden new_host_key)"
stead backup run
test -s sftp/stead/config
stead backup ls -target second
refused 'restore the job shop' stead backup restore -y -volume shop_git-files

stead exec shop rm /data/rows
volume=$(stead volume status -json shop_git-files | jq -r .HostPath)
mv "$volume" "$volume.away"
refused shop_git-files stead backup run
page backups | grep -c 'Accept the change'
mv "$volume.away" "$volume"
post backups/accept name=shop_files namespace=default node=host
eventually stead backup run

post backups/remove target=second
post backups/remove
post backups/setup/test "${s3[@]}" secret=se/cr+et "key=$key" | grep 'It holds backups'

stead job stop -purge -detach shop
no_container() { ! pgrep -fx 'sleep 999'; }
eventually no_container
curl -sf "$STEAD_ADDR/v1/data/volumes?job=shop" | jq -e 'any(.Volumes[]; .Name == "shop_files" and .Size != null)'
