# shellcheck shell=bash
# Upgrades a cluster of 0.2.0 while it receives writes.
. "$REPO/tests/remote/lab.sh"
for number in 1 2 3; do server "server$number" "$number"; done
server client1 4
printf 'bind_addr = "10.0.0.1"\naddresses { http = "127.0.0.1" }\ntls { rpc = true }\n' >server1/etc/stead/cluster.hcl
install_released() { exits 0 'has stead 0.2.0' stead setup -binary "$WORK/released" -host "$@"; }
install_released server1
for host in server2 server3; do install_released $host -server -client -join ssh://server1; done
install_released client1 -join ssh://server1
eventually on server1 stead operator grow -to 3
exits 1 'found stead v0.2.0' stead status -address ssh://server1
exits 1 'must be upgraded before this host' stead setup -cluster -host server1,client1

# At any time, one of these two servers is running.
put() { on "$1" stead var put -force "count/$2" a=b >/dev/null; }
write() {
  local count=0
  until [ -e stop ]; do
    count=$((count + 1))
    put server1 $count || put server2 $count
    sleep 1
  done
  [ "$(on server3 stead var list -out json count/ | jq length)" = $count ]
}
write &
writer=$!
exits 2 'left out.*client1 \(0.2.0\)' stead setup -cluster -host server1,server2,server3
[ "$(sed -n 's/^==> Upgrading .*(\(.*\))$/\1/p' output | xargs)" = 'follower follower leader' ]
exits 0 'Upgrading root@client1' follow 'Upgrade a cluster'
touch stop
wait $writer
for host in server1 server2 server3 client1; do runs $host stead; done
