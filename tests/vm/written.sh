#!/usr/bin/env bash
# Runs as root on each boot of the VM of cuts.sh. Checks that every acknowledged write exists, then continues writing
# and prints each acknowledgment.
set -uo pipefail
say() { printf '== %s\n' "$*"; }
word() { sed -n "s/.*stead\.$1=\([a-z0-9]*\).*/\1/p" /proc/cmdline; }
api() { curl -sf --unix-socket /var/lib/stead/api.sock "$@"; }
fail() {
  say "FAILED: $*"
  journalctl -b -u stead --no-pager | tail -n 40
  exit 1
}
until_ok() { # DESCRIPTION COMMAND… : retries until it succeeds, for up to two minutes
  local what=$1 n
  shift
  for n in $(seq 600); do
    if "$@" >/dev/null 2>&1; then return; fi
    read -rt 0.2 <> <(:)
  done
  fail "$what"
}
acknowledged=$(word acknowledged)
ip link set lo up
if [ ! -e /usr/local/bin/stead ]; then
  /srv/stead setup -yes >/dev/null || fail "stead setup"
  stead job run -detach /srv/jobs.hcl >/dev/null || fail "stead job run"
fi
until_ok "the agent responds" api http://stead/v1/agent/health
until_ok "the earlier jobs are running" sh -c 'pgrep -f "[s]leep 100000" && curl -sf http://127.0.0.1:8080/'
up=$(cut -d' ' -f1 /proc/uptime)
began=$(systemctl show -p ExecMainStartTimestampMonotonic --value stead)
variables=$(api 'http://stead/v1/vars?prefix=cut/' | grep -o '"Path":"cut/[0-9]*"' | grep -o '[0-9]*')
jobs=$(api 'http://stead/v1/jobs?prefix=cut-' | grep -o '"ID":"cut-[0-9]*"' | grep -o '[0-9]*')
for kind in variables jobs; do
  lost=$(comm -13 <(sort -u <<<"${!kind}") <(seq "$acknowledged" | sort))
  [ -z "$lost" ] || fail "$kind were acknowledged and are lost: $(tr '\n' ' ' <<<"$lost")"
done
say "checked: $acknowledged variables and jobs exist; jobs ran $(awk "BEGIN { print $up - $began / 1e6 }") s after the agent's start"
case $(word then) in
  reboot) systemctl --no-block reboot; sleep 60 ;;
  end) exit 0 ;;
esac
job='{"Job":{"ID":"cut-@","Name":"cut-@","Type":"service","Datacenters":["*"],"TaskGroups":[{"Name":"g","Count":0,"Tasks":[{"Name":"t","Driver":"exec","Config":{"command":"/bin/true"}}]}]}}'
for n in $(seq $((acknowledged + 1)) 100000); do
  api -X PUT -d "{\"Items\":{\"n\":\"$n\"}}" "http://stead/v1/var/cut/$n" >/dev/null || fail "write variable $n"
  api -X PUT -d "${job//@/$n}" http://stead/v1/jobs >/dev/null || fail "write job $n"
  say "acknowledged $n"
done
