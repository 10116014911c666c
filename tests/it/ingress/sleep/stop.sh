# shellcheck shell=bash
# shellcheck source=tests/it/ingress/sleep/functions.sh
. "$(dirname "$0")/functions.sh"

cat >compose.yaml <<'END'
x-stead-sleep-after: 2s
services:
  web:
    image: bb:1
    command: sh /shared/serve web
    volumes: [./shared:/shared]
    stop_grace_period: 1s
END

echo 'A slow shutdown may exceed the grace period.'
touch shared/linger-web
compose up -d -domain web:8080=app.internal
eventually prints 'stop web' log
sleep 3
rm shared/linger-web
eventually asleep web
same 0 "$(events | grep -c 'Killed before')"

echo 'A shutdown that hangs ends with a kill, which is reported.'
: >shared/log
touch shared/linger-web
same hello "$(get '')"
eventually prints 'stop web' log
same hello "$(get '')"
rm shared/linger-web
eventually prints 'Killed before' events
eventually asleep web

echo 'An app wakes once no ingress could wake it.'
echo 'ingress { enabled = false }' >>"$WORK/scenario.hcl"
restart_agent TERM
eventually prints 'Not sleeping: no route' events
asleep ''
