# shellcheck shell=bash
# A new project needs its external network, and gets that network's definition.
set -exo pipefail
refused() {
  if compose "${@:2}" >said 2>&1; then exit 1; fi
  grep -- "$1" said
}
cat >compose.yaml <<'END'
networks: {shared: {external: true, name: lab.net}, unused: {external: true}}
services:
  dns: {image: "bb:1", command: sleep 999, init: true, networks: {shared: {ipv4_address: 10.20.3.53}}}
END
refused 'network create lab.net' up
refused 'invalid network name' network create a/b
refused 'invalid gateway' network create -subnet 10.20.0.0/16 -gateway 10.21.0.1 lab.net
compose network create -internal -subnet 10.20.0.0/16 lab.net
refused 'already exists' network create lab.net
refused overlaps network create -subnet 10.20.1.0/24 other
prints 'lab.net +true +10.20.0.0/16' compose network ls
compose up
prints 10.20.3.53/16 compose exec -T dns ip address
refused '100% packet loss' exec -T dns ping -c 1 -W 1 192.168.77.1
refused 'in use by .demo' network rm lab.net

# A deployed project does not depend on the definition.
container=$(compose ps -q)
stead var purge stead/networks/lab~net
compose up
[ "$(compose ps -q)" = "$container" ]

compose network create other
compose network rm other
refused 'not found' network rm other
