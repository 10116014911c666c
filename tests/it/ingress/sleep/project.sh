# shellcheck shell=bash
# shellcheck source=tests/it/ingress/sleep/functions.sh
. "$(dirname "$0")/functions.sh"

cat >compose.yaml <<'END'
x-stead-sleep-after: 2s
x-stead-sleep-ignore-paths: [/health]
x-service: &service
  image: bb:1
  restart: unless-stopped
  stop_grace_period: 2m
  volumes: [./shared:/shared, /www/volume]
services:
  web:
    <<: *service
    command: sh /shared/serve web
    environment: [TEXT]
    depends_on:
      db: {condition: service_healthy}
      init: {condition: service_completed_successfully}
  init:
    <<: *service
    restart: "no"
    command: sh -c 'echo ran >>/shared/init'
  db:
    <<: *service
    command: sh /shared/serve db
    healthcheck: {test: "wget -qO- 127.0.0.1:8080", interval: 1s, retries: 100}
END
TEXT=hello compose up -d -domain web:8080=app.internal
eventually asleep db web
same 'start db,start web,stop web,stop db' "$(log)"

echo 'A wake waits for the conditions, and keeps all data.'
compose exec -T web sh -c 'echo a >/www/layer; echo b >/www/volume/file'
eventually asleep db web
: >shared/log
touch shared/delay-db
get layer >response &
eventually prints 'start db' log
eventually prints 'web: Dependency' events
same 'start db' "$(log)"
rm shared/delay-db
wait $!
same 'a b ran' "$(<response) $(get volume/file) $(<shared/init)"

echo 'The agent is killed while the app sleeps, stops and wakes.'
eventually asleep db web
: >shared/log
restart_agent KILL
same '' "$(log)"
touch shared/linger-web
same a "$(get layer)"
eventually prints 'stop web' log
restart_agent KILL
rm shared/linger-web
eventually asleep db web
same 'start db,start web,stop web,stop db' "$(log)"
: >shared/log
touch shared/delay-db shared/linger-web
get layer >response &
request=$!
eventually prints 'start db' log
restart_agent KILL
rm shared/delay-db
wait $request
same a "$(<response)"

echo 'A request arrives during the stop.'
eventually prints 'stop web' log
get layer >response &
eventually prints ':443' ss -Htn
rm shared/linger-web
wait $!
same a "$(<response)"
eventually asleep db web
reboot_node
same 'a b 0' "$(get layer) $(get volume/file) $(restarts)"

echo 'Commands work on a sleeping project.'
eventually asleep db web
same hello "$(TEXT=hello compose run --rm -T --no-deps web wget -qO- db:8080)"
eventually asleep db web
prints 'demo .* sleeping' stead project list
same sleeping "$(get health)"
compose stop db
eventually prints '503.*is stopped' get health
asleep web
compose start db
eventually asleep db web
compose rm -f web
compose stop web
prints 'web-1 exited' states
eventually prints '503.*is stopped' get ''
asleep db
compose start web
eventually prints '^a$' get layer
eventually asleep db web
TEXT=new compose up -d
eventually prints new get ''
eventually asleep db web
sed -i /x-stead-sleep-after/d compose.yaml
before=$(allocs | jq -r '.[] | select(.TaskGroup == "web").ID')
TEXT=new compose up -d
eventually prints 'web-1 running' states
same "$before" "$(allocs | jq -r '.[] | select(.TaskGroup == "web").ID')"
