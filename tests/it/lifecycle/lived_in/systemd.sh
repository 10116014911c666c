#!/usr/bin/env bash
# Replaces PID 1 of ../host.sh with the real systemd: systemd.sh CGROUP
#
# systemd gets its own cgroup tree and only the units below, so that it cannot change the machine that runs the tests.
set -euo pipefail
[ $$ = 1 ] || { echo "systemd.sh must be PID 1 of its own namespaces" >&2; exit 1; }
exec </dev/null >>/run/agent.log 2>&1

# enter HIERARCHY MOUNT_POINT
enter() {
  mkdir -p "$1/$cgroup" "$2"
  for file in cpuset.cpus cpuset.mems; do
    if [ -e "$1/$file" ]; then cat "$1/$file" >"$1/$cgroup/$file"; fi
  done
  echo $$ >"$1/$cgroup/cgroup.procs"
  mount --bind "$1/$cgroup" "$2"
}
cgroup=$1
if [ -e /sys/fs/cgroup/cgroup.procs ]; then
  enter /sys/fs/cgroup /run/cgroup
else
  mount --mkdir -t tmpfs cgroups /run/cgroup
  for dir in /sys/fs/cgroup/*; do
    if [ -L "$dir" ]; then cp -P "$dir" /run/cgroup; else enter "$dir" "/run/cgroup/${dir##*/}"; fi
  done
  mount -o remount,ro /run/cgroup
fi
umount --lazy /sys/fs/cgroup
mount --move /run/cgroup /sys/fs/cgroup
# systemd would raise the machine's limits on open files.
mount --bind -o ro /proc/sys/fs /proc/sys/fs
if [ -e /dev/console ]; then mount --bind /dev/null /dev/console; fi

mkdir -p /run/units/{service,wg-quick@.service}.d /run/units/multi-user.target.wants /etc/wireguard
cd /run/units
cp /lib/systemd/system/{*.target,dbus.service,dbus.socket,systemd-exit.service,wg-quick@.service} .
ln -s ../dbus.service multi-user.target.wants
printf '[Service]\nStandardOutput=append:/run/agent.log\n' >service.d/log.conf
# Debian's unit, with its order. It has no tunnel, and notes whether it has outlived the agent.
touch /etc/wireguard/wg0.conf
ln -s ../wg-quick@.service multi-user.target.wants/wg-quick@wg0.service
cat >wg-quick@.service.d/probe.conf <<'END'
[Service]
ExecStart=
ExecStart=true
ExecStop=
ExecStop=sh -c 'systemctl show --value -p ActiveState stead >/etc/wireguard/agent-at-stop'
END

cd /
exec env -i container=other SYSTEMD_GENERATOR_PATH=/run/none SYSTEMD_ENVIRONMENT_GENERATOR_PATH=/run/none \
  SYSTEMD_UNIT_PATH=/run/systemd/transient:/etc/systemd/system:/run/systemd/system:/run/units \
  unshare --cgroup --ipc /lib/systemd/systemd --unit=multi-user.target --log-target=null
