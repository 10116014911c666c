# shellcheck shell=bash source-path=SCRIPTDIR
# A restore stages only the files that differ. Its undo also returns the other files, which the app may have changed since.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

describe() {
  find "$1" -name cache -prune -o -type d -printf '%P %m %U\n' -o -printf '%P %y %m %U %n %T@ %l\n' | sort
  find "$1" -name cache -prune -o -type f -exec md5sum {} + | sort
}
operation() { curl -s "$STEAD_ADDR/v1/backup/operation" | jq -r .ID; }
init_backups
disk 60M one
disk 60M two

# Renames reach the first library. The second is a whole disk, so its files are copied.
for library in "$PWD/one/library" "$PWD/two"; do
  mkdir -p "$library"/{album/deep,cache,was-dir}
  pushd "$library"
  for n in {1..32}; do head -c 1M /dev/zero | tr '\0' x >"photo$n"; done
  tee index table was-file silent album/deep/note was-dir/note cache/note $'odd\377' linked <<<good
  ln linked album/linked
  ln -s index link
  popd
  app a "volumes: ['$library:/l'], x-stead-backup-exclude: /l/cache,
    command: [sh, -c, 'if [ -e /l/cache/picky ] && grep good /l/index; then echo migrated >>/l/table; exit 1; fi; sleep 9999']"
  stead backup run
  describe "$library" >saved

  pushd "$library"
  rm -r photo1 album was-file was-dir link
  mkdir was-file new
  tee index was-dir was-file/note new/note cache/note $'odd\377' <<<newer
  ln -s /etc link
  touch -r silent "$WORK/time"
  echo evil >silent
  touch -r "$WORK/time" silent
  chown 7 photo2 .
  popd
  describe "$library" >changed
  inode=$(stat -c %i "$library/photo3")

  touch "$library/cache/picky"
  exits 1 stead backup restore -yes -volume "$library"
  said undone
  describe "$library" | diff changed -
  rm "$library/cache/picky"

  stead backup restore -yes -volume "$library"
  restore=$(operation)
  describe "$library" | diff saved -
  [ "$(stat -c %i "$library/photo3") $(<"$library/cache/note")" = "$inode newer" ]

  echo later | tee -a "$library/table" "$library/later"
  rm -r "$library/album" "$library/photo4"
  describe "$library" >later
  stead backup run
  stead backup prune -now
  stead trash restore -yes "$restore"
  describe "$library" | diff changed -
  stead trash restore -yes "$(operation)"
  describe "$library" | diff later -
done

# With a path, a file that the disk has corrupted is found too.
mkdir one/library/year
mv one/library/photo{10..19} one/library/year
echo intact >one/library/year/note
app a "volumes: ['$PWD/one/library:/l']"
stead backup run
sync -f one
image=$(losetup -nO BACK-FILE "$(findmnt -no SOURCE one)")
block=$(filefrag -e -b512 one/library/year/note | awk '$1 == "0:" { print $4 + 0 }')
echo rotten | dd of="$image" seek="$block" conv=notrunc,sync
dd if=one/library/year/note iflag=nocache count=0
grep rotten one/library/year/note
stead backup restore -yes -volume "$PWD/one/library" -path year
grep intact one/library/year/note
mv one/library/year/photo* one/library

# The plan names the other users of a folder, and checks the space.
app other "volumes: ['$PWD/one/library/was-dir:/l']"
stead backup run
stead project stop other
exits 0 stead backup restore -yes -job a
said 'also replaces the data of job other'
exits 0 stead trash restore -yes "$(operation)"
said 'job a and job other'
chmod 600 one/library/photo*
exits 1 stead backup restore -dry-run -job a
said '3[12] MiB are needed'
