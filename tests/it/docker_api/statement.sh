# shellcheck shell=bash
# A plan names a service that gets the host's socket, needs to write to stead's, or would get none.
set -exo pipefail
write() { echo "services: {viewer: {volumes: ['/var/run/docker.sock:/sock:ro'], command: sleep 999, init: true, $1}}" >compose.yaml; }
plan() { compose up -dry-run 2>&1; }
write 'image: "bb:1", x-stead-docker-socket: host'
[[ $(plan) == *'socket is read-only'* ]]

# The scenario has a /run of its own.
python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/run/docker.sock")'
[[ $(plan) == *'has a real socket'*'controls the host'* ]]
image containrrr/watchtower:1
write 'image: "containrrr/watchtower:1"'
[[ $(plan) == *'needs to control containers'*x-stead-auto-update* ]]
write 'image: "containrrr/watchtower:1", x-stead-docker-socket: read-only'
[[ $(plan) != *control* ]]

# A service from 0.3.0 keeps the host's socket.
write 'image: "bb:1"'
compose convert
sed /stead_docker_socket/d demo*.hcl >old.hcl
stead job run -detach old.hcl
[[ $(plan) == *'has a real socket'* ]]
stead job stop -purge -detach demo

echo 'client { docker_api { enabled = false } }' >"$WORK/scenario.hcl"
restart_agent TERM
eventually prints 'will not start.*docker_api' plan
