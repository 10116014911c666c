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
for name in old released; do
  stead app delete -yes -volumes $name
  night
done
night
(($(size_mb) >= 28 && $(size_mb) < 40))
stead backup check

stead backup accept released
night
(($(size_mb) < 28))
exits 1 stead backup restore -yes -job released
stead backup restore -yes -job old
prints kept inside old 'cat /more/note'
[ -z "$(alerts)" ]
