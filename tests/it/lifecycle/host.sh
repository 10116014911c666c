#!/usr/bin/env bash
# PID 1 of one boot of a host of the lifecycle test: host.sh NAME ROOT_DIR BINARY
#
# It mounts the directories that survive a reboot, prints "ready", and exits when its standard input closes. The kernel
# then kills every process of the host. A line on that input is a command that becomes PID 1.
set -euo pipefail
name=$1 root=$2
[ $$ = 1 ] || { echo "host.sh must be PID 1 of its own namespaces" >&2; exit 1; }

echo "$name" >/proc/sys/kernel/hostname
cp -a /etc/{passwd,group,nsswitch.conf,ld.so.cache} "$root/etc"
echo "127.0.0.1 localhost $name" >"$root/etc/hosts"
: >"$root/etc/resolv.conf"
mount -t tmpfs run /run
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
: >/run/stead-binary
mount --bind "$3" /run/stead-binary
for dir in /etc /mnt /srv /var/lib; do
  mount --bind "$root$dir" $dir
done
# The parts of systemd that the agent uses for a shutdown and for a late disk, and those that an upgrade uses.
ln -s "$root.log" /run/agent.log
mkdir /run/bin
cat >/run/bin/systemctl <<'EOF'
#!/bin/sh
case $* in
  is-system-running) if [ -e /run/stopping ]; then echo stopping; exit 1; else echo running; fi ;;
  "show --value --property=ActiveEnterTimestampMonotonic /"*) echo 0 ;;
  "start --no-block --job-mode=fail /"*) echo "$4" >>/run/mount-requests ;;
  daemon-reload | "is-enabled --quiet stead") ;;
  "show -p MainPID --value stead") if [ -e "/proc/$(cat /run/agent.pid)" ]; then cat /run/agent.pid; else echo 0; fi ;;
  "start stead")
    PATH=/run/bin:$PATH NOTIFY_SOCKET=/run/notify /run/stead-binary agent -config /etc/stead >>/run/agent.log 2>&1 &
    echo $! >/run/agent.pid
    ;;
  "restart stead")
    read -r pid </run/agent.pid
    kill "$pid"
    while [ -e "/proc/$pid" ]; do sleep 0.1; done
    "$0" start stead
    ;;
  *) exit 1 ;;
esac
EOF
chmod +x /run/bin/systemctl
echo ready
if read -r -a init; then exec "${init[@]}"; fi
