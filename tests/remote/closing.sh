# shellcheck shell=bash
# The running agent knows a middleware that the new one lacks, so the upgrade would close an app's domain.
. "$REPO/tests/remote/lab.sh"
server server1 1
printf 'ingress {\n  middleware "gate" {\n    compress {}\n  }\n}\n' >server1/etc/stead/gate.hcl
cat >server1/srv/compose.yaml <<'END'
name: wiki
services:
  web:
    image: site:1
    init: true
    command: [httpd, -f]
    expose: [80]
    labels: ["traefik.http.routers.wiki.rule=Host(`old.test`)", traefik.http.routers.wiki.middlewares=gate@file]
END
ARCHIVE=site.tar image_archive site:1
exits 0 'has stead' stead setup -host server1
eventually on server1 stead image load "$WORK/site.tar"
on server1 stead compose -f /srv/compose.yaml up -domain web=wiki.test

rm server1/etc/stead/gate.hcl
another_build next
ln -f next laptop/bin/stead
exits 0 'closes wiki.test .*ingress.public' stead setup -host server1 -dry-run
exits 0 'closes wiki.test .*ingress.public' stead setup -cluster -host server1 -dry-run
runs server1 stead
