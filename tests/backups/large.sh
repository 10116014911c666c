# shellcheck shell=bash source-path=SCRIPTDIR
# A large file that changes all the time is saved as of one instant on ext4. Prints the pause of each backup.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

size_mb=${size_mb:-48}
disk "$((size_mb * 2 + 1024))M" disk
mkdir disk/data
head -c "${size_mb}M" /dev/urandom >disk/data/file
# Each round writes its number to the start, the middle and the end of the file.
places="0 $((size_mb / 2)) $((size_mb - 1))"
cat >disk/data/write <<END
while usleep 20000; do
  round=\$((round + 1))
  for place in $places; do printf '%9d' \$round | dd of=/data/file bs=1M seek=\$place conv=notrunc status=none; done
done
END
app a "volumes: ['$PWD/disk/data:/data'], command: sh /data/write"
stead backup init -no-backup -schedule off "$WORK/repository"
for _ in 1 2; do
  earliest=$(head -c 9 disk/data/file)
  stead backup run
  stead backup list -json | jq -r '.[0].Items[].Method' | grep paused
done
stead app stop a
stead backup restore -yes -volume "$PWD/disk/data"
read -r first middle last < <(for place in $places; do od -An -c -N9 -j"${place}M" disk/data/file | tr -d ' '; done | xargs)
((earliest < last && last <= middle && middle <= first && first <= last + 1))
