# shellcheck shell=bash
# Grants from the command line and from git, on a node without driver settings.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
sed -i '/^plugin/,$d; s/acl { enabled = false/acl { enabled = true/' "$WORK/agent.hcl"
export STEAD_ADDR=unix://$WORK/data/api.sock
restart_agent TERM

service() { echo "services: {a: {image: 'bb:1', command: sleep 999, stop_signal: SIGKILL, $1}}" >compose.yaml; }
up() { stead compose -p "$1" up "${@:2}" 2>&1; }
within() { stead compose -p "$1" exec -T a sh -ec "$2"; }
as() { STEAD_ADDR=http://127.0.0.1:4646 STEAD_TOKEN=$1 "${@:2}"; }
configure() { printf 'plugin "docker" {\nconfig {\n%b\n}\n}\n' "$1" >"$WORK/scenario.hcl" && restart_agent TERM; }

service 'cap_add: [NET_ADMIN], sysctls: [net.ipv4.ip_forward=1]'
prints 'gets the capability NET_ADMIN' up vpn -dry-run
up vpn
within vpn 'ip link set lo mtu 1500; ping -c 1 127.0.0.1'
stead compose -p vpn run --rm -T a ip link set lo mtu 1400
refuses allow_privileged stead compose -p vpn exec -T --privileged a true
service 'network_mode: host, sysctls: [net.ipv4.ip_default_ttl=65]'
refuses sysctl.d up host -dry-run
service 'network_mode: host, pid: host'
up host
within host 'ping -c 1 127.0.0.1'
service 'volumes: [/var/run/docker.sock:/s]'
echo 'x-stead-isolate: false' >>compose.yaml
up socket
within socket 'test -S /s; ping -c 1 127.0.0.1'

# Other users get no grant, and no use of one.
stead acl policy apply writer - <<<'namespace "default" { policy = "write" }'
writer=$(stead acl token create -policy writer -t '{{.SecretID}}')
stead user invite -role operator
operator=$(stead acl token create -policy stead-viewer -policy stead-operator -t '{{.SecretID}}')
stead job inspect vpn | jq '.Job.ID = "copy"' >"$WORK/copy.json"
as "$writer" stead job run -detach -json "$WORK/copy.json"
eventually prints 'not allowed on this node' stead operator api /v1/job/copy/allocations
stead job stop -purge -detach copy
service 'network_mode: host'
up dhcp
refuses 'role Admin' as "$operator" stead job stop dhcp
stead job inspect dhcp >"$WORK/copy.json"
as "$writer" stead job run -json "$WORK/copy.json"
eventually refuses 'permission denied' within dhcp 'ping -c 1 127.0.0.1'
prints 'a +unchanged' up dhcp -dry-run

# A push is held, even in a project that holds no other risk.
service 'init: false'
echo 'x-stead-hold-risks: false' >>compose.yaml
push plain
stead git add -poll 0 "$URL"
sed -i 's/init: false/privileged: true/' compose.yaml
refuses 'all privileges' deploy privileged
refuses 'Admin' as "$operator" stead git deploy -yes site
[ "$(field .Status)" = held ]
stead git deploy -yes site
inside a 'mount -t tmpfs none /tmp'
deploy unchanged
stead git add -poll 0 -name first "$URL"

# A list with `default` takes nothing away. Other settings limit.
configure 'allow_caps = ["default", "sys_nice"]'
stead compose -p vpn restart
within vpn 'ip link set lo mtu 1500; ping -c 1 127.0.0.1'
configure 'allow_caps = ["chown"]\nallow_privileged = false'
eventually refuses allow_privileged up limited -dry-run
service 'cap_add: [NET_ADMIN]'
refuses allow_caps up limited
