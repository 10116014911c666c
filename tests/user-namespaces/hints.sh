# shellcheck shell=bash source-path=SCRIPTDIR
# A failure that the namespace can have caused names the setting, and no other failure does.
# shellcheck source=functions.sh
. "$HARNESS/../user-namespaces/functions.sh"

mkdir -p data/sub
install -m 600 -o 2000000 /dev/null data/sub/private
project '' 'node: entrypoint: [sh, -c, mknod /tmp/null c 1 3]' \
  'owner: entrypoint: [sh, -c, chown 2000000 /tmp]' \
  'file: entrypoint: [sh, -c, cat /data/sub/private], volumes: [./data:/data]' \
  'variable: environment: {PUID: 2000000}, volumes: [./data:/data]' \
  'usual: environment: {PUID: 1000, CHAT_UID: 2000000}' \
  'denied: entrypoint: [sh, -c, touch /etc/new], user: nobody' \
  'host: entrypoint: [sh, -c, mknod /tmp/null c 1 3], user: nobody, userns_mode: host, environment: {PUID: 2000000}'
up --wait || true
events() { stead operator api /v1/job/demo/allocations | jq -r --arg task "$1" '.[].TaskStates[$task].Events[]?.DisplayMessage'; }

printed 'user namespace: it cannot create device nodes.*userns_mode'
eventually prints 'user namespace: the highest user.*userns_mode' events owner
eventually prints 'user namespace: the mounted file "private".*2000000.*userns_mode' events file
eventually prints 'PUID.*user namespace.*userns_mode' events variable
refused userns_mode compose exec -T -u 2000000 usual id
refused userns_mode compose cp variable:/data/sub/private copy
for service in denied host; do eventually prints 'Exit Code: 1' events $service; done
for service in usual denied host; do [[ $(events $service) != *userns_mode* ]]; done
