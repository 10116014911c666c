#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Checks the mesh with the kernel's WireGuard, beside the user-space tunnel.
#
# The VM is the server. `box2` (kernel) and `box3` (user space) are clients in network namespaces, on a LAN with Hetzner's MTU.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

inside() { nsenter "--net=/run/netns/box$1" "${@:2}"; } # NUMBER COMMAND…
has_nodes() { [ "$(stead node status | grep -c ready)" = "$1" ]; }
is_connected() { stead mesh status | tee /dev/stderr | grep -c ' ready ' | grep -x "$1"; } # NODES
has_link() { ip -d link show stead-wg | grep "$1"; }
box_has_link() { inside "$1" ip -d link show stead-wg | grep "$2"; }
tasks() { pgrep -f '^/bin/busybox httpd'; }
has_tasks() { [ "$(tasks | wc -l)" = 3 ]; }
address_of() { nsenter -t "$1" -n ip -4 -o address show eth0 | grep -o '[0-9.]*/' | tr -d /; } # PID
download() { nsenter -t "$1" -n curl -sSf -m 20 "http://$2/ls" | cmp - /bin/ls; } # PID ADDRESS
tasks_reach_all() {
  local from to
  has_tasks || return
  for from in $(tasks); do
    for to in $(tasks); do download "$from" "$(address_of "$to")" || return; done
    for to in 1 2 3; do download "$from" "10.99.0.$to:8080" || return; done
  done
}
serves() { curl -sSf -m 20 -o /dev/null -r 0-99 "http://10.99.0.$1:8080/busybox"; } # NUMBER
box_is_served() { inside "$1" curl -sSf -m 3 -o /dev/null -r 0-99 http://10.99.0.1:8080/busybox; } # NUMBER
load() {
  until [ -e /run/enough ]; do { serves 2 && serves 3; } || echo "a request failed"; done
}
keys() { stead mesh status -verbose | grep -o '[A-Za-z0-9+/]\{43\}=' | sort -u; }
has_new_keys() { keys | grep -cvFf /run/keys | grep -x 3; }
own_tunnel() { pgrep -x stead-mesh --ns 1 --nslist net; }
has_scope() { grep "stead-mesh-$(own_tunnel).scope" "/proc/$(own_tunnel)/cgroup"; }
has_no_routing() { ! { ip link; ip rule; nft list tables; } | grep -E 'stead-wg|^526[0-3]:|mesh-stead'; }

say "three nodes"
ip link set lo up
ip link add lan0 type bridge
ip address add 10.99.0.1/24 dev lan0
ip link set lan0 mtu 1450 up
printf 'bind_addr = "10.99.0.1"\naddresses { http = "127.0.0.1" }\ntls { rpc = true }\n' >/etc/stead/lan.hcl
ok "stead setup" /srv/stead setup -yes
until_ok "the server is ready" has_nodes 1
ok "one node has no mesh" has_no_routing
backends=([2]=auto [3]=userspace)
agents=()
for number in 2 3; do
  ip netns add "box$number"
  ip link add "box$number" mtu 1450 type veth peer name eth0 mtu 1450 netns "box$number"
  ip link set "box$number" master lan0 up
  ip -n "box$number" address add "10.99.0.$number/24" dev eth0
  ip -n "box$number" link set eth0 up
  ip -n "box$number" link set lo up
  ip -n "box$number" route add default via 10.99.0.254
  # Only WireGuard and RPC cross the LAN, so every request that succeeds was encrypted.
  inside "$number" nft -f - <<'END'
table inet lan {
  chain only { udp dport 4649 accept; tcp dport 4647 accept; tcp sport 4647 accept; drop; }
  chain inbound { type filter hook prerouting priority -350; iifname "eth0" jump only; }
  chain outbound { type filter hook postrouting priority 350; oifname "eth0" jump only; }
}
END
  cat >"/srv/box$number.hcl" <<END
name      = "box$number"
data_dir  = "/srv/box$number"
bind_addr = "10.99.0.$number"
addresses { http = "127.0.0.1" }
tls { rpc = true }
mesh { backend = "${backends[number]}" }
client {
  enabled       = true
  servers       = ["10.99.0.1"]
  cgroup_parent = "box$number.slice"
}
END
  nsenter "--net=/run/netns/box$number" stead agent -config "/srv/box$number.hcl" -config /etc/stead/tests.hcl \
    -join-token "$(stead operator join-token)" >"/srv/box$number.log" 2>&1 &
  agents[number]=$!
done
until_ok "all nodes are ready" has_nodes 3
until_ok "all nodes are connected" is_connected 3
stead mesh status -verbose
ok "the server uses the kernel" has_link wireguard
ok "box2 uses the kernel" box_has_link 2 wireguard
ok "box3 uses a TUN device" box_has_link 3 "tun type tun"
ok "the MTU is derived from the LAN's" has_link "mtu 1390"
ok "the kernel needs no process" not own_tunnel

cat >/srv/app.hcl <<'JOB'
job "app" {
  type = "system"
  group "web" {
    network {
      mode = "bridge"
      port "http" {
        static = 8080
        to     = 80
      }
    }
    task "httpd" {
      driver = "raw_exec"
      config {
        command = "/bin/busybox"
        args    = ["httpd", "-f", "-p", "80", "-h", "/bin"]
      }
    }
  }
}
JOB
ok "stead job run" stead job run -detach /srv/app.hcl
until_ok "a task runs on each node" has_tasks
until_ok "the server reaches box2" serves 2
until_ok "the server reaches box3" serves 3
ok "tasks reach all bridge addresses and published ports" tasks_reach_all

say "restart, rotation and repair"
load >/run/failures 2>&1 &
loader=$!
ok "systemd restarts the agent" systemctl restart stead
until_ok "all nodes are still connected" is_connected 3
touch /run/enough
wait "$loader"
ok "no request failed" not grep . /run/failures
keys >/run/keys
ok "stead mesh rotate" stead mesh rotate
until_ok "every node has a new key" has_new_keys
ok "tasks reach each other with the new keys" tasks_reach_all
ip link delete stead-wg
until_ok "the agent creates the link again" has_link wireguard
until_ok "the server reaches box2 again" serves 2

say "the user-space tunnel under systemd"
echo 'mesh { backend = "userspace" }' >/etc/stead/mesh.hcl
ok "systemd restarts the agent" systemctl restart stead
until_ok "the process has its own scope" has_scope
until_ok "it reaches the kernel of box2" serves 2
ok "systemd stops the agent" systemctl stop stead
ok "the tunnel works without an agent" serves 2
echo 'mesh { backend = "kernel" }' >/etc/stead/mesh.hcl
ok "systemd starts the agent" systemctl start stead
until_ok "the kernel has taken over" has_link wireguard
until_ok "the process has exited" not own_tunnel
until_ok "all nodes are connected again" is_connected 3

say "removal"
until_ok "box2 reaches the server" box_is_served 2
ok "stead node remove" stead node remove -yes "$(stead node status | awk '/ box2 / { print $1 }')"
until_ok "box2 has lost access" not box_is_served 2
ok "box3 keeps its access" box_is_served 3
ok "stead mesh disable" stead mesh disable
until_ok "nothing is left of the mesh" has_no_routing
kill "${agents[@]}"
if [ "${failed:-0}" != 0 ]; then tail -n 20 /srv/box[23].log; fi
finish
