# shellcheck shell=bash
# The owner's symlink is followed by snapshots and backups too, beside an app that writes its parent.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
for tag in 1.0.0 2.0.0; do release "$tag"; done
mkdir -p "$WORK/srv" "$WORK/disk/photos"
ln -s "$WORK/disk/photos" "$WORK/srv/photos"
# The link is older than any container.
sleep 2
define 1.0.0
edit '.services.web.volumes = [env.WORK + "/srv/photos:/data"]'
compose up -d
write one
stead project apply files - <<<"services: {app: {image: 'bb:1', init: true, command: sleep 999, volumes: ['$WORK/srv:/srv']}}"
stead backup init "$WORK/repository"
write two
stead backup restore -yes -job demo
has '1.0.0 on 1.0.0 one'
is "$(readlink "$WORK/srv/photos")" "$WORK/disk/photos"

retag 2.0.0
compose up -d
write three
stead undo -yes demo
has '1.0.0 on 1.0.0 one'

# A container replaces the link.
mkdir "$WORK/secret"
echo password >"$WORK/secret/key"
APP=files inside "ln -sfn $WORK/secret /srv/photos" app
exits 2 'symlink' stead backup run
