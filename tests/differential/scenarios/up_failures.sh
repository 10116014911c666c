# shellcheck shell=bash
# A failure concerns only its service and the services that require it.
cat >compose.yaml <<'END'
x-base: &base {image: "bb:1", init: true, command: sleep 999}
services:
  sick: {<<: *base, healthcheck: {test: "false", interval: 1s, retries: 2}}
  dead: {<<: *base, command: sh -c 'exit 3', healthcheck: {test: "false", interval: 5s}}
  after-sick: {<<: *base, depends_on: {sick: {condition: service_healthy}}}
  indirect: {<<: *base, depends_on: [after-sick]}
  after-dead: {<<: *base, depends_on: {dead: {condition: service_healthy}}}
  tolerant: {<<: *base, depends_on: {sick: {condition: service_healthy, required: false}}}
  linked: {<<: *base, links: [dead]}
  web: {<<: *base, environment: [V]}
END
export V=1
reason() {
  compose up -d "$1" >said 2>&1
  echo "$1: $?"
  grep -oE 'dependency failed to start: container .*|optional dependency' said | sort -u
}
reason indirect
reason after-dead
reason tolerant
reason web
V=2
compose up -d web linked >&2
compose exec -T web env | grep ^V=
eventually prints exited compose ps -a --format '{{.State}}' dead
compose ps -a --format '{{.Name}} {{.State}}' | sort
status compose up --wait sick
status compose down

echo "in the foreground"
cat >compose.yaml <<'END'
x-base: &base {image: "bb:1", init: true, volumes: ["./sync:/sync"]}
services:
  server: {<<: *base, command: sh -c 'echo serving; exec sleep 999'}
  quick: {<<: *base, command: sh -c 'sleep 1; echo finished; touch /sync/go'}
  test: {<<: *base, command: sh -c 'until rm /sync/go 2>/dev/null; do sleep 0.2; done; sleep 2; echo tested; exit 7', depends_on: [server]}
END
mkdir sync
touch sync/go
status compose up --exit-code-from test test
status compose up --abort-on-container-failure
states
status compose up --abort-on-container-exit server quick
status compose up --exit-code-from server server quick
rm sync/go
compose up --abort-on-container-failure --no-attach quick --no-log-prefix | grep -E '^(serving|finished|tested)$' | sort
compose up --attach quick quick | grep -c '| finished'
status compose up -d --abort-on-container-exit
status compose up --exit-code-from nothing
