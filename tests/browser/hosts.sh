#!/usr/bin/env bash
# Simulates two rented hosts, and an internet with DNS and the test CA Pebble. Needs root. All state is in DIR.
#
#   hosts.sh up DIR BINARY       Runs `stead setup -ui-host` on the host atlas, and writes its output to DIR/setup.txt.
#   hosts.sh exec DIR COMMAND…   Runs a command in that internet, without a token.
#   hosts.sh spare DIR SCRIPT    Runs a script on the host spare, which has no stead. Works only under `exec`.
#   hosts.sh down DIR            Ends everything, and removes DIR.
#
# The hosts are those of tests/it/docs/host.sh. Their network has no link to the real host.
set -euo pipefail
[ $# -ge 2 ] || { sed -n '2,7s/^# \?//p' "$0" >&2; exit 2; }
here=$(dirname "$(realpath "$0")")
action=$1 dir=$(realpath -m "$2")
shift 2
outside=203.0.113.1 hub=index.docker.io
# shellcheck source-path=SCRIPTDIR source=support/namespaces.sh
. "$here/support/namespaces.sh"

enter() {
  unset {STEAD,NOMAD}_{ADDR,TOKEN} {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
  nsenter --target "$(init_pid)" --net --mount --pid env --chdir "$PWD" "$@"
}

# on HOST SCRIPT
on() {
  nsenter --target "$(<"$dir/$1/pid")" --net --mount --pid --uts \
    env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -ec "$2"
}

# add_host NAME ADDRESS
add_host() {
  mkdir -p "$dir/$1"/{bin,home}
  cp "$here/../it/docs/systemctl.py" "$dir/$1/bin/systemctl"
  sleep infinity | unshare --mount --net --uts --pid --kill-child --mount-proc \
    bash "$here/../it/docs/host.sh" "$1" "$dir/$1" "$dir/$1/home" >"$dir/$1/state" &
  eventually grep ready "$dir/$1/state"
  pgrep --parent $! >"$dir/$1/pid"
  ip link add "$1" up master wire type veth peer name eth0 netns $!
  on "$1" "ip link set lo up; ip link set eth0 up; ip address add $2/24 dev eth0; ip route add default via $outside"
  cp "$dir/resolv.conf" "$dir/$1/etc"
  cat "$dir"/{root,listener}.pem | install -D -m 644 /dev/stdin "$dir/$1/etc/ssl/certs/ca-certificates.crt"
}

# start_pebble DIRECTORY_OF_ITS_PROGRAMS
start_pebble() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout listener.key -out listener.pem \
    -addext "subjectAltName=IP:$outside,DNS:$hub" -addext basicConstraints=CA:FALSE
  cat >pebble.json <<END
{"pebble": {"listenAddress": "$outside:14000", "managementListenAddress": "$outside:15000", "httpPort": 80, "tlsPort": 443,
  "certificate": "listener.pem", "privateKey": "listener.key", "keyAlgorithm": "ecdsa",
  "profiles": {"default": {"description": "90 days", "validityPeriod": 7776000}}}}
END
  "$1/pebble-challtestsrv" -dnsserver $outside:53 -management $outside:8055 -defaultIPv4= -defaultIPv6= -doh= -http01= -https01= -tlsalpn01= &
  PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 "$1/pebble" -config pebble.json -dnsserver $outside:53 &
  eventually curl -f --cacert listener.pem -o root.pem https://$outside:15000/roots/0
  for name in stead ntfy shop store site diary blog; do
    eventually curl -f -d "{\"host\": \"$name.example.com\", \"addresses\": [\"203.0.113.10\"]}" http://$outside:8055/add-a
  done
  # The spec's registry stands in for Docker Hub. A mirror cannot tell that a version is the newest.
  curl -f -d "{\"host\": \"$hub\", \"addresses\": [\"$outside\"]}" http://$outside:8055/add-a
}

init() {
  [ $$ = 1 ] || { echo "init must be PID 1 of its own namespaces" >&2; exit 1; }
  local pid
  read -r pid _ </proc/self/stat
  echo "$pid" >"$dir/init.pid"
  cd "$dir"
  mount -t proc proc /proc
  echo "nameserver $outside" >resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  ip link set lo up
  ip link add wire up type bridge
  ip address add $outside/24 dev wire
  start_pebble "$1" >pebble.log 2>&1
  add_host atlas 203.0.113.10
  add_host spare 203.0.113.11
  touch ready
  while :; do sleep infinity & wait; done
}

# Writes the stand-in for BuildKit's image to DIR/buildkit.tar.
archive_buildkit() {
  local program
  program=$(bash "$here/../programs.sh" buildkitd)
  ENGINE=stead ARCHIVE=$dir/buildkit.tar PATH=$PATH:${program%/*} \
    bash -ec '. "$0"; image() { image_archive "$@"; }; buildkit_image' "$here/../differential/functions.sh"
}

up() {
  [ ! -e "$dir/init.pid" ] || { echo "$dir already has hosts" >&2; exit 1; }
  local pebble
  pebble=$(realpath "$(bash "$here/../programs.sh" pebble)")
  mkdir -p "$dir/atlas"
  ln -s atlas/agent.log "$dir/agent.log"
  setsid --fork unshare --net --mount --pid --kill-child env -i PATH="$PATH" bash "$here/hosts.sh" init "$dir" "${pebble%/*}" \
    </dev/null >>"$dir/agent.log" 2>&1
  bash "$here/../catalog/image.sh" ntfy "$dir/ntfy.tar"
  archive_buildkit
  eventually test -e "$dir/ready"
  ln "$1" "$dir/atlas/bin/stead" 2>/dev/null || cp "$1" "$dir/atlas/bin/stead"
  cp "$dir/listener.pem" "$dir/atlas/etc"
  # The only configuration replaces Let's Encrypt and public DNS, allows the spec's registries, and lets a stopped app age within seconds.
  install -D -m 644 /dev/stdin "$dir/atlas/etc/stead/internet.hcl" <<END
ingress {
  acme {
    directory = "https://$outside:14000/dir"
    ca_file   = "/etc/listener.pem"
    resolvers = ["$outside:53"]
  }
}
server {
  job_gc_interval  = "5s"
  job_gc_threshold = "1s"
}
client {
  insecure_registries = ["http://$outside:5055", "http://$outside:5056"]
}
END
  enter bash "$here/hosts.sh" atlas "$dir" "stead setup -ui-host stead.example.com" </dev/null >"$dir/setup.txt"
}

down() {
  [ -d "$dir/atlas" ] || return 0
  local status=0
  # Cgroups outlive the namespaces, so stop the tasks properly.
  for host in spare atlas; do
    [ ! -e "$dir/$host/bin/stead" ] || enter bash "$here/hosts.sh" $host "$dir" "stead setup -remove -yes" >/dev/null || status=1
  done
  kill_init
  rm -rf "$dir"
  return $status
}

case $action in
  up | down | init) "$action" "$@" ;;
  atlas | spare) on "$action" "$1" ;;
  exec) STEAD_CLUSTER_DIR=$dir STEAD_BROWSER_LAB=hosts NODE_EXTRA_CA_CERTS=$dir/root.pem enter "$@" ;;
  *) echo "hosts.sh: unknown action $action" >&2; exit 2 ;;
esac
