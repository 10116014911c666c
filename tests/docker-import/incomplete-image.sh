# shellcheck shell=bash source-path=SCRIPTDIR
# agent: client { insecure_registries = ["127.0.0.1:5000"] }
. "$(dirname "$0")/common.sh"

echo "{version: 0.1, storage: {filesystem: {rootdirectory: $work/registry}}, http: {addr: '127.0.0.1:5000'}}" >registry.yml
docker-registry serve registry.yml >/dev/null 2>&1 &
eventually curl -fs 127.0.0.1:5000/v2/
name=127.0.0.1:5000/app:1
mkdir root
echo first >root/version
ENGINE=docker image $name '{"StopSignal": "SIGKILL", "Cmd": ["sleep", "9999"]}' root
docker run --detach --name app $name
python3 "$tests/docker-import/omit_layers.py" "$work/relay.sock" "$work/docker/docker.sock" >&2 &
eventually test -S "$work/relay.sock"
import() { DOCKER_HOST=unix://$work/relay.sock stead import docker -yes app; }

exits 1 'hint: .*lacks a layer' import
same 'running no' "$(state app)"
docker push $name
exits 0 'Imported app' import
said 'Pulling 127.0.0.1:5000/app@sha256'
same first "$(compose -p app exec -T app cat /version)"
