# shellcheck shell=bash source-path=SCRIPTDIR
# The dump of a project comes first, and then all of its volumes are saved as of one instant.
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

mkdir files rows
echo 0 | tee {files,rows}/n
for dir in files rows; do head -c 8M /dev/urandom >$dir/bulk; done
cat >compose.yaml <<'END'
x-base: &base {image: "bb:1", network_mode: none, stop_signal: SIGKILL}
services:
  files:
    <<: *base
    command: sh -c 'while usleep 10000; do expr $$(cat /other/n) + 1 >/own/new; mv /own/new /own/n; done'
    volumes: [./files:/own, ./rows:/other:ro]
  rows:
    <<: *base
    command: sh -c 'while usleep 10000; do cat /other/n >/own/new; mv /own/new /own/n; done'
    volumes: [./rows:/own, ./files:/other:ro]
    x-stead-backup-dump: cat /own/n
END
compose up
init_backups
stead backup run
stead project stop demo
for name in "$PWD/files" "$PWD/rows" demo.rows.rows; do stead backup restore -yes -volume "$name"; done
files=$(<files/n) rows=$(<rows/n) dumped=$(cat "$WORK"/data/restored-dumps/*/*)
((0 < dumped && dumped <= rows && rows <= files && files <= rows + 1))
prints 'restored dump' stead trash list
