# shellcheck shell=bash source-path=SCRIPTDIR
# A rebuild gives each app its newest good copy, also a removed project and a sticky disk.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

init_backups
disk 40M broken/disk
app broken 'volumes: [./disk:/d, ./files:/f]'
app photos 'volumes: [./data:/d], x-stead-backup-dump: test ! -e /d/fail && echo rows'
app gone 'volumes: [./data:/d, cache:/c], x-stead-backup-exclude: /c' 'volumes: {cache: }'
stead job run - <<'END'
job "sticky" {
  update { min_healthy_time = "10ms" }
  group "g" {
    ephemeral_disk { sticky = true }
    task "t" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image        = "bb:1"
        network_mode = "none"
        args         = ["sleep", "9999"]
      }
    }
  }
}
END
sticky() { stead alloc exec -i=false -job sticky sh -c "$1"; }
write() {
  tee broken/{disk,files}/note {photos,gone}/data/note <<<"$1"
  sticky "echo $1 | tee /alloc/data/note /local/note"
}
write first
head -c 12M /dev/urandom >broken/disk/film
stead backup run
first=$(newest_backup)

write second
refused 'stop the job first' stead backup restore -dry-run -job sticky
stead job stop sticky
stead backup restore -yes -job sticky
[ "$(sticky 'cat /alloc/data/note /local/note' | uniq)" = first ]
prints 'ephemeral disk of sticky.g' stead trash list

compose -f gone/compose.yaml down
write second
umount -l broken/disk
touch photos/data/fail
exits 2 stead backup run
not_said 'warning.*/gone'
prints 'gone_cache .* skipped' stead backup status
finished=$(stead backup status -json | jq .LastRun.Finished)
exits 0 stead backup restore -dry-run -job photos
not_said 'not the newest'
exits 0 stead backup restore -dry-run -job photos -backup "$first"
not_said 'must load'

lose_host
rm -r broken photos gone
disk 10M broken/disk
exits 1 rebuild
said '13 MiB are needed'
umount broken/disk
disk 40M broken/disk
exits 0 rebuild
grep -A1 -m1 '^Warnings' said | grep "job broken is restored from backup $first of 20"
[ "$(cat broken/{disk,files}/note {photos,gone}/data/note | xargs)" = 'first first second second' ]
start_agent
eventually prints 'second second' sticky 'cat /alloc/data/note /local/note | xargs'
eventually prints partial stead backup status
[ "$(stead backup status -json | jq .LastRun.Finished)" -le "$finished" ]

rm gone/data/note
stead backup prune
stead backup restore -yes -job gone
prints second inside gone 'cat /d/note'
