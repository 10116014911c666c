# shellcheck shell=bash
# `up` calls Docker's socket read-only only if the node replaces it.
# agent: client { docker_api { enabled = true } }
set -exo pipefail
echo 'services: {viewer: {image: "bb:1", volumes: ["/var/run/docker.sock:/sock:ro"]}}' >compose.yaml
plan=$(compose up -dry-run 2>&1)
[[ $plan == *'socket is read-only'* && $plan != *'controls the host'* ]]

# The scenario has a /run of its own.
python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/run/docker.sock")'
plan=$(compose up -dry-run 2>&1)
[[ $plan != *read-only* && $plan == *'has a real socket'*'controls the host'* ]]
