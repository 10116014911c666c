# shellcheck shell=bash
# Traefik routes to another project through stead's socket, beside a socket of Docker.
set -exo pipefail
python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/run/docker.sock")'
traefik=$(realpath "$HARNESS"/../../target/programs/traefik-*/bin/traefik | tail -n 1)
mkdir libraries
# conda's build names the loader, although it needs no library.
ldd /bin/bash | grep -o '/lib[^ ]*' | xargs cp --parents -t libraries
image traefik:1 '{}' libraries
cat >proxy.yaml <<END
name: proxy
networks: {front: {name: front, ipam: {config: [{subnet: 10.9.0.0/24}]}}}
services:
  traefik:
    image: traefik:1
    command: /traefik --providers.docker.exposedbydefault=false --global.checknewversion=false
    restart: always
    stop_signal: SIGKILL
    networks: [front]
    ports: ["8080:80"]
    volumes: ["$traefik:/traefik:ro", "/var/run/docker.sock:/var/run/docker.sock:ro"]
END
cat >compose.yaml <<'END'
networks: {front: {external: true}}
services:
  web:
    image: bb:1
    command: httpd -f -p 81 -h /etc
    restart: always
    stop_signal: SIGKILL
    healthcheck: {test: "true", interval: 1s}
    expose: [81]
    networks: [default, front]
    labels:
      - traefik.enable=true
      - traefik.docker.network=front
      - traefik.http.routers.web.rule=Host(`${DOMAIN}`)
      - widget.key=key-${KEY}
END
export DOMAIN=one.test KEY=hunter2
api() { curl -fsm 5 --unix-socket "/proc/$(pgrep -f '^/traefik')/root/var/run/docker.sock" "http://docker/$1"; }
get() { curl -sm 5 -o /dev/null -w '%{http_code}' -H "Host: $DOMAIN" http://127.0.0.1:8080/passwd; }
check() {
  eventually prints 200 get
  eventually api _ping
  api containers/demo-web-1/json | jq -e '.Config.Labels["widget.key"] == "key-hunter2"
    and .Config.Labels["com.docker.compose.service"] == "web" and .State.Health.Status == "healthy"
    and (.NetworkSettings | (.Ports | keys) == ["81/tcp"] and (.Networks | keys) == ["demo_default", "front"])'
  api networks/front | jq -e '.IPAM.Config[0].Subnet == "10.9.0.0/24" and (.Containers | length) == 2'
  api 'containers/json?all=1' | jq -e 'map(.Names[0]) | sort == ["/demo-web-1", "/proxy-traefik-1"]'
}
compose -f proxy.yaml up
compose up
check
[[ $(stead job inspect demo) != *hunter2* ]]
# The port for the ingress must not lead around Traefik's middlewares.
port=$(stead operator api /v1/job/demo/containers | jq -e '.[0].Ports[0].Value')
if on_lan curl -sm 2 "http://192.168.77.2:$port/passwd"; then exit 1; fi

restart_agent KILL
check
DOMAIN=two.test
compose up
check

# As in a reboot, the tasks and their sockets end while no agent runs.
agent=$(<"$WORK/agent.pid")
kill "$agent"
eventually test ! -e "/proc/$agent"
stead agent -config "$WORK/agent.hcl" -end-tasks
start_agent
check

compose down
eventually prints 404 get
