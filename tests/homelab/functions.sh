# shellcheck shell=bash
# The functions of a scenario, which runs on the router, 192.168.77.1. The host is 192.168.77.2.
projects=(proxy database wiki notes downloads dhcp backup)

eventually() {
  local deadline=$((SECONDS + 120)) output
  until output=$("$@" 2>&1); do
    if ((SECONDS > deadline)); then
      printf 'timed out: %s\n%s\n' "$*" "$output" >&2
      return 1
    fi
    sleep 0.5
  done
}

prints() { grep -E -- "$1" <<<"$("${@:2}")"; }

step() { echo "== $SECONDS s: $*"; }

on_host() { nsenter --target "$(<"$WORK/host.pid")" --net --mount --pid --uts --ipc env PATH="/run/bin:$PATH" "$@"; }

# Usage: compose PROJECT ARGUMENT... $engine is `docker-compose` or `stead compose`.
compose() { on_host env -C "/opt/stacks/$1" -S "${engine:?}" "${@:2}"; }

# Creates the LAN with a laptop, the VPN's server, a DNS server, and the site whoami.example, which prints the client's address.
start_lan() {
  # Outside the namespaces of run.sh, this would change the mounts and links of the machine.
  [ $$ = 1 ]
  mount -t tmpfs none /run
  ip netns add laptop
  wireguard-go wg0 2>/dev/null
  ip -batch - <<'END'
link set lo up
address add 203.0.113.80/32 dev lo
link add lan address 02:00:00:00:00:01 up type bridge
address add 192.168.77.1/24 dev lan
link add laptop master lan up type veth peer name eth0 address 02:00:00:00:00:03 netns laptop
address add 10.64.0.1/24 dev wg0
link set wg0 up
END
  ip -netns laptop link set eth0 up
  local key
  key=$(wg genkey)
  wg set wg0 listen-port 51820 private-key <(wg genkey) peer "$(wg pubkey <<<"$key")" allowed-ips 10.64.0.2/32
  install -D -m 600 /dev/stdin "$WORK/disk/opt/stacks/downloads/config/wg0.conf" <<END
[Interface]
PrivateKey = $key
[Peer]
PublicKey = $(wg show wg0 public-key)
Endpoint = 192.168.77.1:51820
AllowedIPs = 0.0.0.0/0
END
  install -D /dev/stdin "$WORK/www/cgi-bin/index.cgi" <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\nseen as %s\n' "$REMOTE_ADDR"
END
  dnsmasq --conf-file=/dev/null --no-resolv --no-hosts --host-record=whoami.example,203.0.113.80 --address=/#/
  busybox httpd -p 203.0.113.80:80 -h "$WORK/www"
  install /dev/stdin "$WORK/print-lease" <<'END'
#!/bin/sh
[ "$1" != bound ] || echo "$ip/$mask from $serverid, router $router, DNS $dns"
END
}

boot() {
  unshare --net --mount --pid --uts --ipc --kill-child --mount-proc bash "$HERE/host.sh" &
  eventually rm "$WORK/booted"
  pgrep --parent $! >"$WORK/host.pid"
  ip link add server master lan up type veth peer name eth0 address 02:00:00:00:00:02 netns "$(<"$WORK/host.pid")"
  on_host ip -batch - <<'END'
link set lo up
link set eth0 up
address add 192.168.77.2/24 broadcast + dev eth0
route add default via 192.168.77.1
END
}

# Every process, mount, link and firewall rule of the host disappears.
cut_power() {
  ip link delete server
  kill -KILL "$(<"$WORK/host.pid")"
  eventually test ! -e "/proc/$(<"$WORK/host.pid")"
  find /sys/fs/cgroup -maxdepth 2 -name "${WORK##*/}*" -prune -print0 2>/dev/null | xargs -0 -I{} find {} -depth -type d -delete || true
}

start_docker() {
  on_host install -D /dev/stdin /etc/docker/daemon.json <<<'{}'
  on_host setsid --fork dockerd --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/${WORK##*/}-docker" >>"$WORK/docker.log" 2>&1
  eventually on_host docker version
}

# The configuration is the one that `setup` installs. The second file only separates this test from the rest of the machine.
install_stead() {
  on_host rm -rf /etc/stead
  on_host install -D -m 644 /dev/stdin /etc/stead/stead.hcl <"$HERE/../../systemd/stead.hcl"
  on_host install -m 644 /dev/stdin /etc/stead/test.hcl <<END
client {
  cgroup_parent           = "${WORK##*/}"
  gc_disk_usage_threshold = 100
}
END
}

start_stead() {
  on_host setsid --fork stead agent -config /etc/stead >>"$WORK/agent.log" 2>&1
  eventually prints ready on_host stead node status
}

# Usage: load NAME[:TAG] [OPTION...]
load() { tar -C "$WORK/images/${1%:*}" -c . | on_host docker import -c 'ENV PATH=/bin' -c 'ENTRYPOINT ["/entrypoint"]' "${@:2}" - "lab/$1"; }

run_in_docker() {
  local name engine=docker-compose
  bash "$HERE/images.sh" "$WORK/images"
  for name in traefik:v3 app:1; do load $name -c 'EXPOSE 80'; done
  load postgres -c 'EXPOSE 5432' -c 'VOLUME /var/lib/postgresql/data'
  for name in wireguard dnsmasq backup; do load $name; done
  rm -r "$WORK/images"
  cp -r --no-preserve=mode "$HERE/stacks" "$WORK/disk/opt"
  on_host chown -R 1000:1000 /opt/stacks
  on_host docker network create --subnet 172.30.0.0/24 databases
  for name in "${projects[@]}"; do
    on_host ln -s ../shared.env "/opt/stacks/$name/.env"
    compose "$name" up --detach --pull never
  done
}

request() { curl --silent --insecure --max-time 10 --connect-to ::192.168.77.2: --write-out '[%{http_code}]%{redirect_url}\n' "$@"; }

as_ada() { request --user ada:sesame "$@"; }

traefik_lists() { as_ada --write-out '' "https://traefik.home.test/api/http/$1" | jq -r '.[] | select(.provider == "docker") | "\(.name) \(.status)"'; }

lease() { ip netns exec laptop busybox udhcpc -fnq -t 5 -T 1 -r 192.168.77.150 -x hostname:laptop -s "$WORK/print-lease" 2>/dev/null; }

resolve() { kdig +short +timeout=1 +retry=0 @192.168.77.2 "$1"; }

count_rows() { on_host psql postgres://postgres:elephant@127.0.0.1/wiki -Atc 'select count(*) from entries'; }

back_up() {
  on_host find /srv/backups -type f -delete
  compose backup exec -T backup backup
  grep -h ^INSERT "$WORK"/disk/srv/backups/*.sql
  tar --numeric-owner -tvf "$WORK/disk/srv/backups/files.tar.gz" | awk '/^-/ { print $6, $2, $3 }' | sort
}

# Runs the commands of transcript.txt, and prints the differences from its output.
responses_match() {
  local command
  sed -n 's/^\$ //p' "$HERE/transcript.txt" | while read -r command; do
    echo "\$ $command"
    eval "$command" </dev/null || echo "exit $?"
  done | diff -u "$HERE/transcript.txt" -
}

# Starts the homelab in Docker, with an entry in each app.
set_up() {
  local name engine=docker-compose
  start_lan
  boot
  start_docker
  run_in_docker
  eventually compose database exec -T db pg_isready
  for name in wiki notes; do
    eventually as_ada --fail "https://$name.home.test/cgi-bin/entries"
    as_ada --data "first of $name" "https://$name.home.test/cgi-bin/entries?first"
  done
}
