# shellcheck shell=bash
# A container routes a subnet without masquerading. An address on its loopback stands for a VPN's client.
set -exo pipefail
base='image: "bb:1", command: sleep 999, init: true, cap_add: [NET_ADMIN]'
cat >compose.yaml <<END
networks: {vpn: {ipam: {config: [{subnet: 10.5.0.0/24}]}}}
services:
  vpn: {$base, networks: {vpn: {ipv4_address: 10.5.0.2}}}
  app: {$base, networks: [vpn]}
  stranger: {$base}
END
compose up
inside() { compose exec -T "$@"; }
ping=(busybox ping -c 1 -W 1)
inside vpn ip address add 10.8.0.2/32 dev lo
inside app ip route add 10.8.0.0/24 via 10.5.0.2
inside app "${ping[@]}" 10.8.0.2
inside app ip route del 10.8.0.0/24

ip route add 10.8.0.0/24 via 10.5.0.2
eventually "${ping[@]}" 10.8.0.2
inside app "${ping[@]}" 10.8.0.2
prints '100% packet loss' inside stranger "${ping[@]}" 10.8.0.2
restart_agent TERM
"${ping[@]}" 10.8.0.2

# A route that does not name the container admits nothing.
ip route replace 10.8.0.0/24 dev stead0
eventually prints '^0$' sh -c 'nft list ruleset | grep -c 10.8.0.0'
