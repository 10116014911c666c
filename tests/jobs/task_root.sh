#!/usr/bin/env bash
# The root of an `exec` task is its task directory, which gives it no access to the host.
# agent: client {
# agent:   host_volume "shared" { path = "/run/volume" }
# agent: }
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

template() { block template "destination = \"$1\"" "data = \"$2\"" 'change_mode = "noop"' "perms = \"${3:-644}\""; }
value='{{ with nomadVar \"nomad/jobs\" }}{{ .text }}{{ end }}'
files=$(
  for path in top etc/app.conf etc/app/conf etc/ssl/private/own; do template $path "$value" 600; done
  for path in ../alloc/one "\${NOMAD_ALLOC_DIR}/dir/two"; do template "$path" "$value" 600; done
  template bin/program '#!/bin/sh\nexec /bin/busybox httpd -f -p 80' 755
  template etc/passwd 'nobody:x:0:0::/:/bin/sh'
  block volume_mount 'volume = "v"' 'destination = "/etc/default/new/data"'
)
volume=$(block 'volume "v"' 'type = "host"' 'source = "shared"')
mount -t tmpfs none /etc/skel
touch /etc/skel/mounted
stead var put nomad/jobs text=one
deploy app exec 'command = "program"' "$files" "$volume"
eventually curl -so /dev/null http://127.0.0.1/
shows '^oneoneone$' inside app 'cat top /etc/app.conf /etc/app/conf'
shows '^oneone$' inside app 'cat /alloc/one /alloc/dir/two'
inside app 'mkdir world && echo x >/etc/default/new/data/file && touch /etc/app/new top'
[ -e /run/volume/file ]

stead var put -force nomad/jobs text=two
eventually prints '^twotwotwo$' inside app 'cat top /etc/app.conf /etc/app/conf'
eventually prints '^twotwo$' inside app 'cat /alloc/one /alloc/dir/two'
# Other files of the shared directory keep their owner.
shows '^0$' inside app 'stat -c %u /alloc/dir'
stead alloc restart "$(alloc app .ID)"
eventually inside app 'ls world /etc/app/new /etc/os-release /etc/skel/mounted'

shows '^65534$' inside app 'id -u'
shows 'Read-only' inside app 'touch /etc/new'
shows 'Permission denied' inside app 'cat /etc/shadow'
shows 'Permission denied' inside app 'ls /etc/ssl/private'
[ ! -e /etc/app.conf ]
[ ! -e /etc/default/new ]

submit clash exec 'command = "/bin/true"' "$(template etc text)"
eventually prints '.etc. in the task directory is in the way' events clash

# `job check` names the differences from Nomad on which a job depends.
lacks 'unlike in Nomad|no executable' checked exec 'command = "bin/program"' "$files" "$volume"
chmod 755 /run/volume
shows 'cannot write ./etc/default/new/data' checked exec 'command = "bin/program"' "$files" "$volume"
shows 'only root can use' checked exec $'command = "/bin/true"\ncap_add = ["chown"]'
shows 'only the rights' checked exec 'command = "/bin/su"'
shows 'not in the shared directory' checked exec 'command = "/bin/true"' "$(template alloc/file text)"
shows 'is read-only' checked docker $'image = "bb:1"\nargs = ["touch", "/alloc/logs/app.log"]'
lacks 'is read-only' checked docker $'image = "bb:1"\nargs = ["tail", "/alloc/logs/t.stdout.0"]'
