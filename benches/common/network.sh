#!/usr/bin/env bash
# Gives a new network namespace the address and the default route of a host. No packet leaves it.
set -euo pipefail
ip link add eth0 type veth peer name gateway
for link in lo eth0 gateway; do ip link set "$link" up; done
ip address add 10.99.0.2/24 dev eth0
ip route add default via 10.99.0.1
