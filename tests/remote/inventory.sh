# shellcheck shell=bash disable=SC2016
# Moves a server whose apps have nested, read-only and unused data, and retires it only once it has nothing else.
. "$REPO/tests/remote/lab.sh"
server old 1
server new 9
move=(server move -from old new)

# app DIRECTORY MOUNTS: starts a project.
app() {
  mkdir -p "old$1"
  echo "services: {web: {image: 'bb:1', init: true, command: sleep 999, volumes: [$2]}}" >"old$1/compose.yaml"
  on old stead compose -f "$1/compose.yaml" up </dev/null
}
listing() { on "$1" find /srv -mindepth 1 \( -name films -o -name purged -o -name .stead-backup \) -prune -o ! -name ticks ! -name runs -printf '%p %y %U:%G %m %l\n' -type f -exec md5sum {} + | sort; }

mkdir -p old/srv/{media/{books,films,disk,zines},cron,purged,users/ada/wiki,ledger,taxes/data,elsewhere,linked,source,tool}
for path in media/{books/one,films/two,wedding,zines/three} cron/seed purged/row users/ada/wiki/Dockerfile ledger/db taxes/data/return elsewhere/row source/Dockerfile tool/out; do
  echo "$path" >"old/srv/$path"
done
ln -s /srv/elsewhere old/srv/linked/data
on old sh -ec 'mount -t tmpfs -o mode=750 none /srv/media/disk; echo song >/srv/media/disk/song'
echo 'plugin "raw_exec" {
  config { enabled = true }
}
plugin "docker" {
  config = { volumes = { enabled = true } }
}' >old/etc/stead/own.hcl
exits 0 'has stead' stead setup -host old
for tag in 1 2 unused; do
  ARCHIVE=bb.tar image_archive "bb:$tag" "{\"Labels\": {\"tag\": \"$tag\"}}"
  eventually on old stead image load "$WORK/bb.tar"
done
app /srv/books /srv/media/books:/books
app /srv/player /srv/media:/media:ro
app /srv/zines /srv/media/zines:/zines
app /srv/linked ./data:/data
mkdir old/srv/{arr,bound}
head -c 1M /dev/urandom >old/srv/bound/film
ln old/srv/{bound,media/zines}/film
sed 's|./data:|data:|; $a volumes: {data: {driver_opts: {type: none, o: bind, device: /srv/bound}}}' old/srv/linked/compose.yaml >old/srv/arr/compose.yaml
on old stead compose -f /srv/arr/compose.yaml up </dev/null
mkdir old/home/data
echo row | tee old/home/{data/row,diary}
cp old/srv/linked/compose.yaml old/home
on old stead compose -p home up </dev/null
app /srv/users/ada/wiki ./data:/data
app /srv/taxes ./data:/data
sed -i 's|}}$|}, tool: {build: /srv/source, profiles: [tools], volumes: [/srv/tool:/tool]}}|' old/srv/books/compose.yaml
on old bash -e <<'END'
sed -i s/bb:1/bb:2/ /srv/*/compose.yaml /srv/users/ada/wiki/compose.yaml
for dir in books player linked taxes users/ada/wiki; do stead compose -f /srv/$dir/compose.yaml up </dev/null; done
stead compose -f /srv/taxes/compose.yaml down
# batch NAME SETTINGS
batch() {
  stead job run - <<JOB
job "$1" {
  type = "batch"
  $2
  group "g" {
    task "t" {
      driver = "docker"
      config {
        image   = "bb:2"
        args    = ["sh", "-c", "ls /data/seed >>/data/runs 2>&1 || true"]
        volumes = ["/srv/$1:/data"]
      }
    }
  }
}
JOB
}
batch purged
# The scheduler would start it on the new host as soon as that has joined.
batch cron 'periodic { crons = ["*/10 * * * * * *"] }
  affinity {
    attribute = "${attr.unique.hostname}"
    operator  = "regexp"
    value     = "^n"
  }'
chown -R 1500:1500 /srv/users/ada
chmod 700 /srv/users/ada
stead job run - <<'JOB'
job "ledger" {
  update { min_healthy_time = "1s" }
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "while sleep 0.2; do wc -l </srv/ledger/ticks >>/srv/ledger/ticks || : >/srv/ledger/ticks; done"]
      }
    }
  }
}
JOB
END
eventually test -e old/srv/purged/runs
on old stead job stop -purge purged

exits 1 'raw_exec job ledger.*-start ledger' stead "${move[@]}"
grep -E '/srv/media +[0-9.]+ KiB' output
grep -E 'use .* that are free in' output
grep 'leave behind /srv/purged, which purged has written' output
grep 'hard links between /srv/bound and other paths, so 1.* MiB' output
[ "$(grep -c 'has written earlier' output)" = 1 ]
grep 'leave behind the files in /root that home does not use' output
[ "$(ls new/etc/stead)" = lab.hcl ]
exits 1 'mounts /srv/media; hint: create' stead "${move[@]}" -start ledger -skip /srv/media
exits 1 'mounts /srv/bound; hint: create' stead "${move[@]}" -start ledger -skip /srv/bound
exits 1 '/srv/typo does not exist' stead "${move[@]}" -start ledger -skip /srv/typo
move+=(-path /srv/ledger -start ledger -skip /srv/media/films)
mkdir -p new/srv/media/books
echo other | tee new/srv/media/{books/one,wedding}
exits 1 '/srv/media/books is not empty' stead "${move[@]}"
rm new/srv/media/books/one
exits 1 '/srv/media is not empty.*-skip' stead "${move[@]}" -dry-run
rm new/srv/media/wedding
on new mount -t tmpfs -o size=4k none /srv
exits 1 '/srv on new lacks the space' stead "${move[@]}" -dry-run
on new umount /srv
install -D key.pub new/srv/tool/.ssh/authorized_keys
exits 1 'would remove SSH keys from /srv/tool' stead "${move[@]}" -overwrite
rm -r new/srv/tool
cp -a old/srv/source new/srv

exits 0 'has moved to new' stead "${move[@]}"
diff <(listing old) <(listing new)
[ ! -e new/srv/media/films ]
on new stead compose -p arr exec -T web test -s /data/film
[ "$(cat new/home/data/row new/home/diary || true)" = row ]
[ "$(sort -u new/srv/cron/runs)" = /data/seed ]
on new stead trash list | grep /srv/taxes
awk '$0 != NR - 1 { exit 1 }' new/srv/ledger/ticks
[ "$(wc -l <new/srv/ledger/ticks)" -gt "$(wc -l <old/srv/ledger/ticks)" ]
for name in wiki linked; do exits 0 'with its data' on new stead undo -yes $name; done

on new stead image list | grep bb:unused

exits 1 '/srv/purged has not moved' stead server move -retire -path /srv/purged -from old new
echo late >old/srv/media/birthday
exits 1 '/srv/media has changed on the old host' stead server move -retire -from old new
exits 0 'leave behind /srv/media/films' stead server move -retire -dry-run -skip /srv/media -from old new
echo late >old/srv/media/books/two
exits 1 '/srv/media/books has changed' stead server move -retire -skip /srv/media -from old new
echo edited >new/srv/media/wedding

# The way back takes the added path along, and keeps the one that was left out.
back=(server move -overwrite -start ledger -from new old)
exits 1 '/srv/media/disk is a mount point only on this node' stead "${back[@]}"
exits 0 'has moved to old' stead "${back[@]}" -skip /srv/media/disk
[ -e old/srv/media/films/two ]
[ "$(<old/srv/media/wedding)" = edited ]
cmp -n "$(stat -c %s new/srv/ledger/ticks)" {new,old}/srv/ledger/ticks
exits 0 'is retired' stead server move -retire -from new old
