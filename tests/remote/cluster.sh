# shellcheck shell=bash
# Builds a cluster from a workstation as the guide does, and upgrades it.
. "$REPO/tests/remote/lab.sh"
for number in 1 2 3; do server "server$number" "$number"; done
server client1 4
pids() { for host in server1 server2 server3 client1; do agent_pid $host; done; }
health() { stead operator autopilot health -address ssh://server1 -json | jq -er "$1"; }
upgraded() { sed -n 's/^==> Upgrading .*(\(.*\))$/\1/p' output | xargs; }

cat >server1/etc/stead/own.hcl <<'END'
server { job_max_count = 7 }
# The other hosts follow this, so they get no copy.
ingress { trusted_proxies = ["10.0.0.100"] }
plugin "docker" {
  config { allow_privileged = true }
}
END
exits 0 'root@server1 has stead' follow 'Install or upgrade a host'
exits 0 'open the RPC port' stead setup -host server2 -join ssh://server1 -dry-run
[ ! -e server1/etc/stead/00-accept-nodes.hcl ]
[ ! -e server2/bin/stead ]
exits 0 'root@client1 has stead' follow 'Build a cluster'
copied() { grep ' = ' "$1/etc/stead/00-copied.hcl" | xargs; }
[ "$(copied server2)" = 'job_max_count = 7 allow_privileged = true' ]
[ "$(copied client1)" = 'allow_privileged = true' ]
eventually health '.Healthy and (.Voters | length) == 3'
eventually prints 'client1 .* ready' follow 'Send commands'

another_build next
ln -f next laptop/bin/stead
all=client1,server1,server2,server3 before=$(pids)
echo 'not valid {' >client1/etc/stead/broken.hcl
exits 1 'client1: .*broken.hcl' stead setup -cluster -host $all,server1:23
grep 'server1:23: failed to log in' output
rm client1/etc/stead/broken.hcl
exits 1 'the same host as server1' stead setup -cluster -host server1,10.0.0.1
[ "$(pids)" = "$before" ]

on server3 systemctl stop stead
eventually health '.Healthy == false'
exits 1 '1 of 3 voters.*server3.global is unhealthy' stead setup -cluster -host server1,server2
on server3 systemctl start stead
eventually health .Healthy

# The second follower starts only with the previous binary.
read -r first second < <(health '.Servers[] | select(.Leader | not).Name | rtrimstr(".global")' | sort | xargs)
pin=$second/etc/systemd/system/stead.service.d/zz-pin.conf
echo "ExecStartPre=/usr/bin/cmp /usr/local/bin/stead $WORK/stead" | install -D /dev/stdin "$pin"
exits 3 "Not upgraded: .*$second.*client1" stead setup -cluster -host $all
[ "$(upgraded)" = 'follower follower' ]
runs "$first" next
runs "$second" stead
runs client1 stead
rm "$pin"

exits 0 "$first .* up to date" follow 'Upgrade a cluster'
[ "$(upgraded)" = 'follower leader client' ]
for host in ${all//,/ }; do runs "$host" next; done
before=$(pids)
exits 0 'left out.*client1 .*server2 .*server3' stead setup -cluster -host server1
[ "$(pids)" = "$before" ]
