#!/usr/bin/env bash
# Runs as root on both boots of the VM of life.sh.
set -uo pipefail
fail() {
  printf '== FAILED: %s\n' "$*"
  journalctl -b -u stead --no-pager | tail -n 40
  exit 1
}
run() { # COMMAND_LINE: prints the command and its output
  printf '$ %s\n' "$1"
  bash -c "$1" 2>&1 || fail "$1"
}
until_ok() { # COMMAND… : retries until it succeeds, for up to two minutes
  local n
  for n in $(seq 600); do
    if "$@" >/dev/null 2>&1; then return; fi
    read -rt 0.2 <> <(:)
  done
  fail "timed out after two minutes: $*"
}
is_ready() { [ -n "$(stead node status -quiet -filter 'Status == "ready"')" ]; }
voters() { [ "$(stead operator raft list-peers | grep -c true)" = "$1" ]; }

ip link set lo up
if grep -q stead.boot=first /proc/cmdline; then
  printf '== first boot\n'
  # Create the LAN before stead starts, on every boot. The other hosts are network namespaces on this bridge.
  cat >/usr/local/bin/lan.sh <<'END'
#!/bin/sh
ip link add lan0 type bridge
ip address add 10.99.0.1/24 dev lan0
ip link set lan0 up
END
  chmod +x /usr/local/bin/lan.sh
  cat >/etc/systemd/system/lan.service <<'END'
[Unit]
Before=stead.service
[Service]
Type=oneshot
ExecStart=/usr/local/bin/lan.sh
[Install]
WantedBy=multi-user.target
END
  systemctl enable --now lan 2>/dev/null
  printf 'bind_addr = "10.99.0.1"\naddresses { http = "127.0.0.1" }\ntls { rpc = true }\n' >/etc/stead/lan.hcl
  run '/srv/stead setup -yes'
  until_ok is_ready
  run 'stead node status'
  sed '/group "hungry"/,/^  }/d' /srv/jobs.hcl >/srv/app.hcl
  run 'stead job run -detach /srv/app.hcl'
  until_ok curl -sf http://127.0.0.1:8080/
  run 'curl -s http://127.0.0.1:8080/'
  run 'stead var put app/greeting text=hello'
  printf '$ reboot\n== done\n'
  sync
  exit 0
fi
printf '== after the reboot\n'
until_ok curl -sf http://127.0.0.1:8080/
run 'curl -s http://127.0.0.1:8080/'
until_ok is_ready
run 'stead job status machine | head -n 20'
printf 'a long passphrase\n' >/root/passphrase
run 'stead operator snapshot save -passphrase-file /root/passphrase backup.snap'
run 'stead operator snapshot inspect backup.snap'

printf '== two more servers\n'
for number in 2 3; do
  ip netns add "box$number"
  ip link add "box$number" type veth peer name eth0 netns "box$number"
  ip link set "box$number" master lan0 up
  ip -n "box$number" address add "10.99.0.$number/24" dev eth0
  ip -n "box$number" link set eth0 up
  ip -n "box$number" link set lo up
  cat >"/srv/box$number.hcl" <<END
name      = "box$number"
data_dir  = "/srv/box$number"
bind_addr = "10.99.0.$number"
addresses { http = "127.0.0.1" }
tls { rpc = true }
server {
  enabled = true
  server_join { retry_join = ["10.99.0.1"] }
}
END
  # Wrapper that runs a stead command as root on that host.
  printf '#!/bin/sh\nexport STEAD_ADDR=unix:///srv/%s/api.sock\nexec ip netns exec %s stead "$@"\n' "box$number" "box$number" \
    >"/usr/local/bin/on-box$number"
  chmod +x "/usr/local/bin/on-box$number"
  printf '$ stead operator join-token\n'
  token=$(stead operator join-token)
  printf '%.20s…\n' "$token"
  # Equivalent to `stead setup -join`, which cannot be used: this VM's systemd already runs a stead service.
  "on-box$number" agent -config "/srv/box$number.hcl" -join-token "$token" >"/srv/box$number.log" 2>&1 &
  eval "box$number=$!"
done
until_ok sh -c '[ "$(stead server members | grep -c alive)" = 3 ]'
run 'stead operator grow -to 3'
run 'stead operator raft list-peers'
run 'stead var put app/greeting text="hello, three" -force'

printf '== the leader is lost\n'
run 'systemctl kill --signal=KILL stead; systemctl stop stead'
leads() { on-box2 var get -item text app/greeting; }
began=$(cut -d' ' -f1 /proc/uptime)
until_ok leads
printf 'box2 responds %s s later: %s\n' "$(awk "BEGIN { print $(cut -d' ' -f1 /proc/uptime) - $began }")" "$(leads)"
run 'on-box2 var put -force app/greeting text=written-by-two'
run 'curl -s http://127.0.0.1:8080/     # tasks are unaffected'
run 'systemctl start stead'
until_ok sh -c 'stead var get -item text app/greeting | grep -q written-by-two'
run 'stead server members'

printf '== shrink to one server\n'
own=$(stead operator raft list-peers | awk '$1 == "vm.global" { print $2 }')
run "stead operator raft transfer-leadership -peer-id $own"
until_ok sh -c 'stead operator raft list-peers | grep vm.global | grep leader'
run 'stead operator grow -to 1'
until_ok voters 1
run 'stead operator raft list-peers'
run 'stead var get -item text app/greeting'
kill "$box2" "$box3" 2>/dev/null
wait
printf '== done\n'
sync
