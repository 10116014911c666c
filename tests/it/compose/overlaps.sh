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
  other: {image: "bb:1", command: "true", profiles: [other]}
END
echo TITLE=one >.env

# A one-off container holds `down` after it has purged the job, and before it deletes the variables.
begin_down() {
  rm -f gate/*-one-off
  touch gate/hold-one-off
  compose run -d web sh /gate/run one-off
  eventually test -e gate/ready-one-off
  compose down &
  down=$!
  eventually test -e gate/stopping-one-off
}

is_empty() { [ "$(stead operator api "/v1/$1")" = '[]' ]; }

# The route refuses this name, so the CLI takes the path for older agents.
stead compose -p My.App down

# A value that was edited in the variable has no other copy, even after an `up` of another service.
compose up
path=$(stead var list -out terse nomad/jobs/demo)
stead var get -out json "$path" | sed 's/"one"/"direct"/' >edited.json
stead var put -force -out none @edited.json
compose up other
compose down | grep 'Kept the project'
is_empty vars
stead project start demo
compose exec -T web env | grep -x TITLE=direct

# An item that is none of the project's values stays in the variable.
stead var get -out json "$path" | sed 's/"direct"/"direct", "EXTRA": "added"/' >edited.json
stead var put -force -out none @edited.json
compose down | grep 'Kept the project'
is_empty jobs
stead var get -item EXTRA "$path" | grep -x added
stead project delete -yes demo

# The project stays if it has changed since the caller has read it.
compose up
stead operator api -X PUT '/v1/project/demo/down?delete_version=1' </dev/null
is_empty jobs
stead project start demo

# So does an edit during `down`.
begin_down
stead project env -detach demo TITLE=edited
rm gate/hold-one-off
wait $down
stead project start demo
compose exec -T web env | grep -x TITLE=edited

begin_down
compose up &
eventually prints '"ID":"demo"' stead operator api /v1/jobs
rm gate/hold-one-off
wait $down
is_empty jobs
is_empty vars
wait
rm gate/ready-service
stead project start demo
compose exec -T web env | grep -x TITLE=edited

# An `up` is refused if `down` has deleted the variables of its plan. A prompt holds it meanwhile.
mkdir late
(
  cd late
  echo "services: {web: {image: 'bb:1', init: true, command: sleep 1000, environment: {PASSWORD: \$WORD}}}" >compose.yaml
  echo WORD=secret >.env
  stead project apply -yes -detach -env-file .env late compose.yaml
  stead job stop -purge -detach late
  {
    eventually grep -q 'this directory instead' said
    stead compose -p late down >&2
    echo y
  } | script -qfc 'stead compose -p late up' said
  grep 'changed or deleted the values' said
  stead compose -p late up -take-over
)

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
