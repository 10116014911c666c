# shellcheck shell=bash
# shellcheck source=tests/it/ingress/sleep/functions.sh
. "$(dirname "$0")/functions.sh"

cat >compose.yaml <<'END'
x-stead-sleep-after: 2s
x-stead-sleep-ignore-paths: [/health]
services:
  web: {image: "bb:1", command: sh /shared/serve web, volumes: [./shared:/shared], restart: "on-failure:2"}
  cron: {image: "bb:1", command: sh /shared/serve cron, volumes: [./shared:/shared]}
END
prints 'service "cron" runs no scheduled work' both_streams compose up -d -domain web:8080=app.internal
starts() { grep -c "start $1" shared/log; }

echo 'A wake uses all its attempts, and the app then sleeps again.'
eventually asleep cron web
: >shared/log
touch shared/break-web
prints '503.*failed to start' get ''
eventually asleep cron web
restart_agent KILL
prints '503.*failed to start' get health
same 3 "$(starts web)"

echo 'The next wake has new attempts, and holds the request during them.'
stead job wake demo &
eventually prints '^4$' starts web
get '' >response &
eventually prints '^5$' starts web
rm shared/break-web
wait $!
same hello "$(<response)"

echo 'The app serves without a failed service, which a later request starts.'
eventually asleep cron web
touch shared/break-cron
same hello "$(get '')"
eventually prints 'cron: Wake Failure' events
eventually asleep cron web
rm shared/break-cron
: >shared/log
same hello "$(get '')"
eventually prints 'stop cron' log
