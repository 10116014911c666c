# shellcheck shell=bash
# An external network need not be created. If it is, a project gets its definition.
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
compose up >said 2>&1
grep 'warning: the external network .lab.net. was not created' said
prints 10.20.3.53/24 compose exec -T dns ip address
sed s/3.53/3.54/ compose.yaml >second.yaml
compose -p second -f second.yaml up -dry-run >said 2>&1
[[ $(<said) != *'was not created'* ]]
compose down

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
