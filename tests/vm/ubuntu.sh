# Sourced by install.sh. Checks the running project of owner.sh with the services of an Ubuntu server: systemd-networkd,
# the stub of systemd-resolved, needrestart and ufw.
# shellcheck shell=bash

# Creates a router with a name server and a web server in the network namespace `lan`.
create_lan() {
  ip netns add lan
  ip link add lan0 type veth peer name eth0 netns lan
  ip -n lan address add 192.168.77.1/24 dev eth0
  ip -n lan link set eth0 up
  ok "the router has a name server" ip netns exec lan dnsmasq --no-resolv --local=/#/ --host-record=router.example.com,192.168.77.1
  ip netns exec lan busybox httpd -h /etc
  cat >/etc/systemd/network/10-lan.network <<'END'
[Match]
Name=lan0
[Network]
Address=192.168.77.2/24
Gateway=192.168.77.1
DNS=192.168.77.1
END
  ok "systemd-networkd starts" systemctl restart systemd-networkd
  until_ok "systemd-resolved uses the router" grep 192.168.77.1 /run/systemd/resolve/resolv.conf
  ok "the host uses the stub resolver" grep 127.0.0.53 /etc/resolv.conf
}

in_web() { stead compose -f "${project:?}/compose.yaml" exec -T web busybox "$@" </dev/null; }
from_lan() { ip netns exec lan curl -sSf -m 10 --cacert /run/ca.pem --resolve "${domain:?}:443:192.168.77.2" "https://$domain/named/marker"; }
resolves_router() { in_web nslookup -type=a router.example.com. | grep 'Address: 192.168.77.1'; }

check_traffic() {
  until_ok "  a container resolves an outside name" resolves_router
  until_ok "  it reaches the router" in_web timeout 20 busybox wget -qO- http://192.168.77.1/hostname
  until_ok "  it reaches its neighbour" in_web timeout 20 busybox wget -qO- http://db/
  until_ok "  the router reaches the project on HTTPS" from_lan
}

enable_ufw() { # with the rules of docs/guides/public-server.md
  ufw route allow in on stead0 && ufw allow in on stead0 to any port 4653 && ufw allow 443/tcp && ufw --force enable
}

check_ubuntu() {
  local task agent
  task=$(web_pid) agent=$(agent_pid)
  ok "the user cannot use a user namespace" not as_owner unshare --map-root-user true
  ok "the container has one" test ! "/proc/$task/ns/user" -ef /proc/1/ns/user
  ok "AppArmor confines it" grep -E 'stead-default( .enforce|//&unconfined)' "/proc/$task/attr/current"
  ok "systemd-networkd restarts" systemctl restart systemd-networkd
  check_traffic
  # A replaced file makes the agent, the shims and the proxy outdated, as an update of a library does.
  cp /usr/bin/stead /usr/bin/stead.new && mv /usr/bin/stead.new /usr/bin/stead
  ok "needrestart runs as it does after apt" needrestart -l -r a
  ok "  it restarted the agent" test "$(agent_pid)" != "$agent"
  ok "ufw is enabled" enable_ufw
  check_traffic
  ok "the container kept running" test "$(web_pid)" = "$task"
}
