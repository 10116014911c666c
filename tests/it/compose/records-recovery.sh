# shellcheck shell=bash
# A project's record with restores, snapshots, a take-over, a purge and an automatic revert.
set -eEo pipefail
trap 'echo "line $LINENO has failed" >&2' ERR
cat >compose.yaml <<'END'
services:
  web:
    image: bb:1
    init: true
    command: httpd -f
    healthcheck: {test: 'test ! -e "/sick/$$TITLE"', interval: 1s, retries: 100}
    environment: {TITLE: $TITLE}
    expose: [80]
    volumes: [data:/data, "/run/sick:/sick:ro"]
volumes: {data: }
END
install -D /dev/null /run/sick/broken
echo TITLE=one >.env
record() { curl -fsS "$STEAD_ADDR/v1/project/demo?reveal=true" | jq -e "$1"; }
has_title() {
  eventually prints "^TITLE=$1\$" compose exec -T web env
  eventually record ".Definition.Values.TITLE == \"$1\""
}

stead project apply -env-file .env demo compose.yaml
compose exec -T web touch /data/file
stead backup init -no-backup "$WORK/backups"
stead backup run
echo 'a long passphrase for the test' >"$WORK/passphrase"
stead operator snapshot save -passphrase-file "$WORK/passphrase" "$WORK/state.snap"
stead project env demo TITLE=two
stead operator snapshot restore -passphrase-file "$WORK/passphrase" "$WORK/state.snap"
has_title one
stead operator snapshot restore "$WORK"/stead-replaced-*.snap
has_title two
stead backup restore -yes -beside -job demo
has_title two

# A restore locks the project, and leaves its record unchanged if it is undone.
touch /run/sick/one
stead backup restore -yes -detach -job demo
eventually prints TITLE=one compose exec -T web env
prints 'locked by restore' sh -c 'stead project env demo TITLE=three 2>&1'
stead backup cancel
has_title two
eventually stead project env -dry-run demo TITLE=three
record '.Summary.Version.Number == 2 and .Notices == []'
rm /run/sick/one

compose up -take-over -domain web=demo.localhost
has_title one
record '.Definition.Source.Kind == "directory"'
compose exec -T web test -e /data/file

# A purge frees the name, and keeps the domains.
stead job stop -purge demo
stead job run - <<'END'
job "demo" {
  type = "batch"
  task "plain" {
    driver = "docker"
    config { image = "bb:1" }
  }
}
END
stead job stop -purge demo
compose up
record '.Definition.Domains != []'
compose up -no-domain web

# An automatic revert brings the values back.
TITLE=broken compose up -no-wait
stead job inspect demo | jq '.Job.TaskGroups[0].Update.AutoRevert = true' | stead job run -json -detach -
eventually prints Reconstructed stead project history demo
has_title broken
stead deployment fail -detach "$(stead job deployments -latest -json demo | jq -r .ID)"
has_title one
