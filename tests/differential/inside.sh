#!/usr/bin/env bash
# Usage: inside.sh DIR SCENARIO
# PID 1 of the namespaces that run.sh creates: sets up the network, starts the engine, and runs the scenario.
set -euo pipefail
# Outside those namespaces, this would change the mounts and links of the host.
[ $$ = 1 ]
work=$1
here=$(dirname "$0")
set -a
. "$here/functions.sh"
set +a
export WORK=$work HARNESS=$here ARCHIVE=$work/image.tar DOCKER_HOST=unix://$work/docker/docker.sock

resolv_conf=$(realpath -m /etc/resolv.conf)
mount -t tmpfs none /run
if [[ $resolv_conf == /run/* ]]; then install -D /dev/null "$resolv_conf"; fi
echo 'nameserver 192.168.77.1' >"$work/resolv.conf"
mount --bind "$work/resolv.conf" "$resolv_conf"
mkdir -m 777 /run/volume
hostname host
ip netns add lan
ip link add eth0 type veth peer name eth0 netns lan
on_lan sh -ec 'ip link set lo up; ip link set eth0 up; ip address add 192.168.77.1/24 dev eth0'
sh -ec 'ip link set lo up; ip link set eth0 up; ip address add 192.168.77.2/24 dev eth0'
ip route add default via 192.168.77.1

trap '[ $? = 0 ] || tail -n 30 "$work/engine.log" >&2' EXIT
if [ "$ENGINE" != stead ]; then
  bash "$here/dockerd.sh" "$work/docker" --cgroup-parent "/${work##*/}" >"$work/engine.log" 2>&1 &
  eventually docker version 2>/dev/null
  if [ "$ENGINE" = nomad ]; then
    nomad agent -config "$here/nomad.hcl" -data-dir "$work/data" >"$work/engine.log" 2>&1 &
    eventually prints ready nomad node status 2>/dev/null
  fi
else
  cat >"$work/agent.hcl" <<END
data_dir = "$work/data"
acl { enabled = false }
server { enabled = true }
client {
  enabled           = true
  cgroup_parent     = "${work##*/}"
  cpu_total_compute = 20000

  disk_total_mb           = 50000
  disk_free_mb            = 50000
  gc_disk_usage_threshold = 100
}
plugin "docker" {
  config {
    allow_privileged = true
    allow_caps       = ["all"]
    volumes { enabled = true }
  }
}
END
  sed -n 's/^# agent: //p' "$2" >"$work/scenario.hcl"
  export STEAD_ADDR=http://127.0.0.1:4646
  start_agent
fi
image bb:1
cd "$work/demo"
seconds=$(sed -n 's/^# timeout: //p' "$2")
timeout "${seconds:-420}" bash -u "$2"
