# shellcheck shell=bash
# shellcheck source=tests/it/ingress/sleep/functions.sh
. "$(dirname "$0")/functions.sh"

cat >compose.yaml <<'END'
x-stead-sleep-after: soon
services:
  web:
    image: bb:1
    command: sh -c 'sleep 1000 | nc db 8080 & exec sh /shared/serve web'
    volumes: [./shared:/shared]
    networks: [data]
    depends_on: [db]
    x-stead-sleep: true
    post_start: [{command: sh -c 'echo post >>/shared/hooks'}]
    pre_stop: [{command: sh -c 'echo pre >>/shared/hooks'}]
  db:
    image: bb:1
    command: sh /shared/serve db
    volumes: [./shared:/shared]
    networks: [data]
networks:
  data: {name: data}
END
cat >other.yaml <<'END'
name: other
services:
  client: {image: "bb:1", command: sleep 1000, stop_signal: SIGKILL, networks: [data]}
networks:
  data: {external: true}
END
prints 'compose.yaml:1' both_streams compose up -d
sed -i s/soon/2s/ compose.yaml
compose up -d -domain web:8080=app.internal

echo 'Connections within the app do not count, and its hooks run.'
eventually asleep db web
same hello "$(get '')"
eventually asleep db web
same 'post pre post pre' "$(xargs <shared/hooks)"
same 0 "$(events | grep -c 'Not sleeping')"

echo 'A service stays awake while another project shares its network.'
compose -f other.yaml up -d
eventually prints hello compose -f other.yaml exec -T client wget -qO- db:8080
eventually asleep web
same hello "$(compose -f other.yaml exec -T client wget -qO- db:8080)"
echo 'Its lookup wakes the service that sleeps anyway.'
asleep web
same hello "$(compose -f other.yaml exec -T client wget -qO- web:8080)"
compose -f other.yaml down
eventually asleep db web

echo 'So does a service with a published port.'
sed -i 's/^  db:/&\n    ports: ["8081:8080"]/' compose.yaml
prints 'sleeps only in part: service "db" publishes port 8081' both_streams compose up -d
eventually asleep web
same hello "$(curl -fsS 127.0.0.1:8081)"
compose down
