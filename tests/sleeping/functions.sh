# shellcheck shell=bash source-path=SCRIPTDIR
# Functions of the scenarios with sleeping apps, which tests/differential/run.sh runs.
# shellcheck source=../catalog/functions.sh
. "$HARNESS/../catalog/functions.sh"

# Writes a project that sleeps after the time $1. Its service `web` fails to start while /data/broken exists.
project() {
  cat >compose.yaml <<END
x-stead-sleep-after: $1
volumes: {data: {}, other: {}}
services:
  web:
    image: bb:1
    command: sh -c 'test ! -e /data/broken && echo started | tee -a /data/starts && exec httpd -f -p 80 -h /data'
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    depends_on: [db]
    labels:
      - traefik.enable=true
      - traefik.http.routers.demo.rule=Host(\`demo.internal\`)
      - traefik.http.services.demo.loadbalancer.server.port=80
  db:
END
  sed 's/^/    /' >>compose.yaml
}

# Succeeds if the services `db` and `web` have these states.
are() { [ "$(compose -p demo ps -a --format json | jq -r .State | xargs)" = "$*" ]; }
has_no_server() { ! pgrep -x httpd; }
falls_asleep() { eventually are sleeping sleeping && eventually has_no_server; }
page() { web --location "http://demo.internal/$1"; }
data_dir() { dirname "$(find "$WORK/data/host_volumes" -name starts)"; }
starts() { wc -l <"$(data_dir)/starts"; }
