# Sourced in the VM, with a running agent. Checks that the undeclared ports of a container in the host's network are private.
# shellcheck shell=bash
from_internet() { ip netns exec internet curl -gsS -m 5 -o /dev/null "http://$1/"; } # ADDRESS:PORT
is_dropped() { from_internet "$1"; [ $? = 28 ]; }                                    # ADDRESS:PORT
host_app() { stead compose -f /srv/host-app/compose.yaml "$@" </dev/null; }
doctor_names_port() { grep -q '8123/tcp' <<<"$(stead doctor)"; }
doctor_omits_port() { ! doctor_names_port; }

check_host_ports() {
  ip netns add internet
  ip link add wan0 up type veth peer name eth0 netns internet
  ip -n internet link set eth0 up
  ip address add 203.0.113.2/24 dev wan0
  ip address add 2001:db8::2/64 dev wan0 nodad
  ip -n internet address add 203.0.113.1/24 dev eth0
  ip -n internet address add 2001:db8::1/64 dev eth0 nodad
  install -D -m 644 /dev/stdin /srv/host-app/compose.yaml <<'END'
services:
  app: {image: "oci:/srv/image:web", stop_signal: SIGKILL, network_mode: host, command: [-c, exec httpd -f -p 8123 -h /www]}
END
  systemd-run --quiet --unit host-web busybox httpd -f -p 8124 -h /tmp
  echo 'client { filter_undeclared_ports = false }' >/etc/stead/ports.hcl
  systemctl restart stead
  until_ok "a service starts in the host's network" host_app up
  until_ok "  without the filter, its port is public" from_internet 203.0.113.2:8123
  ok "  doctor names it" doctor_names_port
  rm /etc/stead/ports.hcl
  systemctl restart stead
  until_ok "the filter closes the port of the running task" is_dropped 203.0.113.2:8123
  ok "  doctor omits it" doctor_omits_port
  ok "the service restarts" host_app restart
  until_ok "  the host reaches it" curl -sSf -m 5 http://127.0.0.1:8123/
  local address
  for address in 203.0.113.2 '[2001:db8::2]'; do
    until_ok "the host's own service is public on $address" from_internet "$address:8124"
    ok "  the task's port is not" is_dropped "$address:8123"
  done
  systemctl stop stead
  nft flush ruleset
  ok "it stays private across a flush without an agent" is_dropped 203.0.113.2:8123
  systemctl start stead
  until_ok "the service is removed" host_app down
  systemctl stop host-web
  ip link delete wan0
  ip netns delete internet
}
