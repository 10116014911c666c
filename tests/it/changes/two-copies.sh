# shellcheck shell=bash
# A rollback makes no third copy of unchanged files, and the earlier snapshot stays intact.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
release 2.0.0
release 3.0.0 "$CRASH"
define 1.0.0
compose up -d
write first
inside 'echo original >/data/album'
# Snapshots share only the files whose times have settled.
eventually inside "[ \$(date +%s) -gt $(($(date +%s) + 3)) ]"
retag 2.0.0
compose up -d
inode=$(inside 'stat -c %i /data/album')

retag 3.0.0
exits 1 'with its data' compose up -d
has '2.0.0 on 1.0.0 2.0.0 first'
if [ "$(stat -fc %T "$WORK/data")" = ext2/ext3 ]; then
  is "$(inside 'stat -c %i /data/album')" "$inode"
  is "$(find "$WORK/data" -name album -printf '%i\n' | sort -u | wc -l)" 2
fi

write second
inside 'echo edited >>/data/album'
stead undo -yes -to 1 demo
has '1.0.0 on 1.0.0 first'
is "$(inside 'cat /data/album')" original
