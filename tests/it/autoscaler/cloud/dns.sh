#!/usr/bin/env bash
# The name server of the host `cloud`, and a DNS script for it.
#
#   dns.sh start                             starts Knot
#   dns.sh update ZONE CHANGE...             sends a dynamic update
#   dns.sh add-address|remove-address NAME ADDRESS
set -euo pipefail
secret=dHNpZy1zZWNyZXQtb2YtdGhpcnR5LXR3by1ieXRlcyE=

update() {
  { printf 'server 10.0.0.2\nzone %s\n' "$1"; printf 'update %s\n' "${@:2}"; echo send; } |
    knsupdate -y "hmac-sha256:stead:$secret"
}

start() {
  echo "$secret" >/root/tsig
  cat >/srv/knot.conf <<END
server:
  rundir: /srv
  listen: 10.0.0.2@53
database:
  storage: /srv
key:
  - id: stead
    algorithm: hmac-sha256
    secret: $secret
acl:
  - id: update
    key: stead
    action: update
template:
  - id: default
    storage: /srv
    file: zone
    acl: update
    zonefile-sync: -1
zone:
END
  printf '  - domain: example.%s\n' com edu net org >>/srv/knot.conf
  cat >/srv/zone <<'END'
$TTL 3600
@ SOA ns admin 1 60 60 60 60
@ NS ns
ns A 10.0.0.2
app A 10.0.0.1
app AAAA fd00:5::1
app TXT "kept"
www CNAME app
mixed A 10.0.0.1
static A 10.0.0.1
taken A 10.0.0.1
other A 192.0.2.9
END
  knotd -c /srv/knot.conf >/root/knot.log 2>&1 &
}

[[ ${3-} = *:* ]] && kind=AAAA || kind=A
case $1 in
  start | update) "$@" ;;
  add-address) update "$STEAD_DNS_ZONE" "add $2 30 $kind $3" ;;
  remove-address) update "$STEAD_DNS_ZONE" "delete $2 $kind $3" ;;
  *) exit 2 ;;
esac
