# shellcheck shell=bash
. "$REPO/tests/remote/lab.sh"
for number in 1 2 3; do server "host$number" "$number"; done
cp laptop/home/.ssh/* host2/home/.ssh
# rsync needs a shell that prints nothing.
rm host3/home/.bashrc

timed() {
  sync
  local start=$EPOCHREALTIME
  "${@:2}" >output 2>&1 || { cat output >&2 && false; }
  awk -v name="$1" -v start="$start" -v end="$EPOCHREALTIME" 'BEGIN { printf "%s: %.1f s\n", name, end - start }'
}

mkdir -p host1/srv/{app,library}
echo "services: {web: {image: 'bb:1', init: true, command: sleep 9999, volumes: ['/srv/library:/library']}}" >host1/srv/app/compose.yaml
{
  stead setup -host host1
  ARCHIVE=bb.tar image_archive bb:1
  eventually on host1 stead image load "$WORK/bb.tar"
  on host1 stead compose -f /srv/app/compose.yaml up </dev/null
} >/dev/null 2>&1
timed 'server move without data' stead server move -from host1 host2
stead server move -retire -from host1 host2 >/dev/null

for ((first = 0; first < $1; first += 500)); do
  mkdir "host2/srv/library/$first"
  head -c 50000000 /dev/urandom | split -b 100000 -a 3 - "host2/srv/library/$first/"
done
timed 'rsync -a, and sync' on host2 sh -ec 'rsync -a /srv/library host3:/srv/rsync; sync'
rm -r host3/srv/rsync
timed 'server move' stead server move -from host2 host3
grep 'Moved to' output
