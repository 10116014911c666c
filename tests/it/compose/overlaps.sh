# shellcheck shell=bash
# Starts a project while another command stops it. The differential test's runner runs this on stead.
set -eEo pipefail
trap 'echo "line $LINENO has failed" >&2' ERR
mkdir gate
cat >gate/run <<'END'
trap 'touch /gate/stopping-$1; while [ -e /gate/hold-$1 ]; do sleep 0.1; done; exit' TERM
touch /gate/ready-$1
while sleep 0.1; do :; done
END
cat >compose.yaml <<'END'
services:
  web:
    image: "bb:1"
    init: true
    command: sh /gate/run service
    environment: {TITLE: $TITLE}
    volumes: [./gate:/gate]
    stop_grace_period: 1m
    deploy: {update_config: {monitor: 100ms}}
END
echo TITLE=one >.env
compose up
# The edit makes `down` keep the project.
stead project env demo TITLE=edited

# A one-off container holds `down` after it has purged the job, and before it deletes the variables.
touch gate/hold-one-off
compose run -d web sh /gate/run one-off
eventually test -e gate/ready-one-off
compose down &
down=$!
eventually test -e gate/stopping-one-off
compose up &
eventually prints '"ID":"demo"' stead operator api /v1/jobs
rm gate/hold-one-off
wait $down
[ "$(stead operator api /v1/jobs)" = '[]' ]
wait
rm gate/ready-service
stead project start demo
compose exec -T web env | grep -x TITLE=edited

# A stop that has been overtaken fails.
eventually test -e gate/ready-service
rm -f gate/stopping-service
touch gate/hold-service
stead project stop demo >said 2>&1 &
eventually test -e gate/stopping-service
stead project start -detach demo
eventually grep 'started again' said
rm gate/hold-service
if wait $!; then false; fi
