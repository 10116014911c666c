# shellcheck shell=bash source-path=SCRIPTDIR
# A deleted app keeps its own last copy, without an alert, until one command releases it.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

size_mb() { du -sm "$WORK/target/repository" | cut -f1; }
night() {
  inside stays 'head -c 20000000 /dev/urandom >/data/file'
  stead backup run
  stead backup prune -now
}
init_backups
init_alerts
for name in stays old released; do
  app $name 'volumes: ["data:/data", "more:/more"]' 'volumes: {data: {}, more: {}}'
  inside $name 'echo kept >/more/note; head -c 5000000 /dev/urandom >/data/file'
done
night
last=$(newest_backup)
for name in old released; do stead app delete -yes -volumes $name; done
night
night
(($(size_mb) >= 28 && $(size_mb) < 40))
stead backup check

stead backup accept released
night
(($(size_mb) < 28))
exits 1 stead backup restore -yes -job released

# A new installation under the same name does not release the copy.
app old 'volumes: ["data:/data", "more:/more"]' 'volumes: {data: {}, more: {}}'
inside old 'echo fresh >/more/note; head -c 5000000 /dev/zero >/data/file'
night
night
stead backup restore -yes -backup "$last" -job old
prints kept inside old 'cat /more/note'
[ -z "$(alerts)" ]
