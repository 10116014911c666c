#!/usr/bin/env bash
# Runs as root in the VM, twice on the same disk. The first boot runs containers in the networks cni/ipvlan.conflist and
# cni/macvlan-dhcp.conflist, on a simulated LAN. The second checks that the reboot leaked no address.
#
# Debian packages: containernetworking-plugins
# Kernel modules: ipvlan, macvlan, veth
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh
leases=/var/lib/cni/networks/ipvlan

on_lan() { ip netns exec lan "$@"; }
serves() { on_lan curl -fsS -m 2 "http://$1/" | grep "served inside the machine"; } # ADDRESS
leased() { find $leases -name '192.*' -printf '%f\n'; }
lease_count_is() { [ "$(leased | wc -l)" = "$1" ]; }
lease_serves() { lease_count_is 1 && serves "$(leased)"; }
has_hosts_mac() { on_lan ip neigh show "$(leased)" | grep -F "$(cat /sys/class/net/uplink/address)"; }
has_no_namespace() { ! grep /run/stead/cni/ /proc/mounts; }
warns_of_daemon() { stead job run -detach /srv/macvlan-dhcp.hcl >/run/warnings 2>&1 && grep cni-dhcp /run/warnings; }

make_lan() {
  ip netns add lan &&
    ip link add uplink up type veth peer name lan0 netns lan &&
    ip -n lan link set lan0 up &&
    ip -n lan addr add 192.168.1.1/24 dev lan0 &&
    ip addr add 192.168.1.2/24 dev uplink &&
    ip route add default via 192.168.1.1
}

write_job() { # NETWORK
  cat >"/srv/$1.hcl" <<JOB
job "$1" {
  group "g" {
    network {
      mode = "cni/$1"
    }
    task "web" {
      driver      = "container"
      kill_signal = "SIGKILL"
      config {
        image = "oci:/srv/image:web"
        args  = ["-c", "exec httpd -f -p 80 -h /www"]
      }
      resources {
        memory = 32
      }
    }
  }
}
JOB
}

first_boot() {
  say "first boot"
  ok "the package installs" dpkg -i /srv/stead.deb
  ok "the ready networks are copied" install -D -m 644 -t /opt/cni/config /usr/share/stead/cni/{ipvlan,macvlan-dhcp}.conflist
  write_job ipvlan
  write_job macvlan-dhcp

  # One link cannot have macvlan and ipvlan children at once, so the two networks take turns.
  printf 'start 192.168.1.100\nend 192.168.1.100\ninterface lan0\nlease_file /run/udhcpd.leases\noption subnet 255.255.255.0\n' \
    >/run/udhcpd.conf
  ok "a DHCP server runs on the LAN" systemd-run --unit lan-dhcp ip netns exec lan busybox udhcpd -f /run/udhcpd.conf
  systemctl disable --now cni-dhcp.socket cni-dhcp.service
  until_ok "a job warns of the missing daemon" warns_of_daemon
  cp /usr/share/stead/cni/cni-dhcp.service /etc/systemd/system/
  systemctl daemon-reload
  ok "the unit for the daemon starts" systemctl start cni-dhcp.service
  until_ok "the container answers at its leased address" serves 192.168.1.100
  ok "the job stops" stead job stop macvlan-dhcp
  until_ok "its namespace is gone" has_no_namespace

  ok "a job is submitted" stead job run -detach /srv/ipvlan.hcl
  until_ok "the container answers on the LAN" serves 192.168.1.224
  ok "it has the host's MAC address" has_hosts_mac
  # The simulated LAN does not exist until this script runs again.
  systemctl disable stead
  touch /srv/rebooted
}

second_boot() {
  say "second boot"
  ok "the address is still reserved" lease_count_is 1
  ok "the agent starts" systemctl start stead
  until_ok "the container answers again, with one address reserved" lease_serves
  until_ok "the job stops" stead job stop -detach ipvlan
  until_ok "no address is reserved" lease_count_is 0
}

ok "the LAN is created" make_lan
if [ -e /srv/rebooted ]; then second_boot; else first_boot; fi
finish
