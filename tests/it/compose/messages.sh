# shellcheck shell=bash
# A plan names the fault of a file.
set -exo pipefail
plan() { compose up -dry-run 2>&1; }
base='image: "bb:1", command: sleep 999, init: true'
echo "services: {a: {$base, container_name: '\${NAME}'}, b: {$base, container_name: '\${NAME}'}}" >compose.yaml
NAME=twin prints 'name "twin" is already in use' plan

for password in abc hunter2; do
  echo "{services: {a: {$base, volumes: ['nas:/nas']}},
    volumes: {nas: {driver_opts: {type: cifs, device: //nas/a, o: 'username=a,password=$password'}}}}" >compose.yaml
  plan >said
  [[ $(<said) != *'no effect'* ]]
done

echo "services: {db: {$base}, web: {$base, depends_on: {db: {condition: service_healthy}}}}" >compose.yaml
compose up >said 2>&1
grep 'warning: .db. has no health check' said
compose stop
compose start
compose exec -T web true
compose run --rm -T web true
