# shellcheck shell=bash
# A plan and a result name the effect on each store.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
for tag in 1.0.0 2.0.0 3.0.0 4.0.0; do release "$tag"; done
mkdir library pgdata
fallocate -l 1100M library/film
echo 16 >pgdata/PG_VERSION
define 1.0.0
edit '.services.web += {"x-stead-backup": "live"} | .services.web.volumes += ["./library:/library", "./pgdata:/pgdata"]'
exits 0 'library: has data already \(1\.1 GiB\)' compose up -d

retag 2.0.0
# With reflinks, the copy of a library takes no space.
if ! cp --reflink=always pgdata/PG_VERSION "$WORK/clone" 2>/dev/null; then
  edit '.services.web["x-stead-snapshot-include"] = "/library"'
  exits 0 'library: snapshot \(1\.1 GiB\)' compose up -dry-run
  edit 'del(.services.web["x-stead-snapshot-include"])'
  exits 0 'library: no snapshot \(1\.1 GiB\), because it is large' compose up -d
  write newer
  echo poster >library/poster
  exits 0 'with the data of .*demo_data.*, but not .*library \(it is large' stead undo -yes demo
  has '1.0.0 on 1.0.0'
  is "$(cat library/poster)" poster
fi
rm library/film

# Usage: second FOLDER TARGET FLAG...
second() {
  stead project apply "${@:3}" other - <<<"services: {app: {image: '$REGISTRY/$APP:1.0.0', init: true, command: sleep 999, volumes: ['$PWD/$1:$2']}}"
}
exits 1 'would write the database in .*pgdata while the app demo does' second pgdata /pgdata
is "$(second library /library -dry-run 2>&1 | grep -c 'risk:' || true)" 0

# A confirmation holds for the same file, and not for another one.
risks() { compose up -dry-run 2>&1 | grep -c 'risk:.*outside its volumes' || true; }
upload() { inside "mkdir -p /uploads; echo photo >/uploads/$1"; }
upload first
retag 3.0.0
is "$(risks)" 1
compose up -d -yes
upload first
retag 4.0.0
is "$(risks)" 0
upload second
is "$(risks)" 1
