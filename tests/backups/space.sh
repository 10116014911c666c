# shellcheck shell=bash source-path=SCRIPTDIR
# Copies give way by their worth, and an update never costs a deleted volume.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

lose_host
disk 300M "$WORK/data"
start_agent
busybox httpd -f -p 127.0.0.1:5000 &
leave_free() {
  rm -f "$WORK/data/filler"
  sync -f "$WORK/data"
  fallocate -l "$(($(free_mb "$WORK/data") - $1))M" "$WORK/data/filler"
}
push 'sleep 9001'
app a 'image: "127.0.0.1:5000/app", command: null, volumes: [data:/data], x-stead-auto-update: notify,
  x-stead-auto-update-observe: 5s' 'volumes: {data: }'
app old 'image: "127.0.0.1:5000/app", volumes: [data:/data]' 'volumes: {data: }'
for name in a old; do inside $name 'head -c 30000000 /dev/urandom >/data/table'; done

# The sweep that takes the snapshot spares a volume that was deleted on the short disk.
push 'sleep 9002'
stead job upgrade a
leave_free 11
exits 0 stead project delete -volumes -yes old
said trash
has_only_deletion() { [ "$(stead trash list -json | jq -r '.[].Name')" = old_data ]; }
eventually has_only_deletion

leave_free 30
push 'sleep 9003'
refused 'a snapshot of a_data does not fit' stead job upgrade a
has_only_deletion

rm "$WORK/data/filler"
push 'sleep 2; cat /dev/zero >/data/migration; exit 1'
exits 1 stead job upgrade a &
eventually prints 'a_data .* operation update-' stead trash list
wait $!
not_said 'not healthy|does not respond'
[ "$(inside a 'ls /data')" = table ]
[ "$(free_mb "$WORK/data")" -gt 100 ]
has_only_deletion
