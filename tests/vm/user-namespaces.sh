#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Runs the acceptance test of user namespaces with systemd, AppArmor, cgroup v2
# and Debian's kernel.
set -uo pipefail
. /srv/checks.sh

export WORK=/srv DATA_DIR=/var/lib/stead fail_early=1
say "$(uname -r), $(stat -f -c %T /sys/fs/cgroup)"
ip netns add lan
ip link add lan0 type veth peer name eth0 netns lan
ip address add 192.168.77.2/24 dev lan0
ip -n lan address add 192.168.77.1/24 dev eth0
for link in lo lan0; do ip link set $link up; done
for link in lo eth0; do ip -n lan link set $link up; done
ip route add default via 192.168.77.1
cat >/etc/stead/lan.hcl <<'END'
bind_addr = "192.168.77.2"
addresses { http = "127.0.0.1" }
tls { rpc = true }
mesh { enabled = false }
END
ok "stead setup" /srv/stead setup -yes
. /srv/host-ports.sh
fail_early="" check_host_ports
. /srv/acceptance.sh
finish
