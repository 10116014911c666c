#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots, three times on the same disk. The data directory and a bind mount are on two
# `nofail` disks, which are loop devices that this script attaches. Each boot checks the shutdown before it.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/owner.sh
data_dir=/mnt/data/stead
bind_dir=/mnt/media/files

create_disk() { # NAME MOUNT_OPTIONS
  truncate --size=8G "/srv/$1.img" && mkfs.ext4 -q -L "$1" -J size=4 -N 20000 "/srv/$1.img" && mkdir "/mnt/$1" &&
    echo "LABEL=$1 /mnt/$1 ext4 $2 0 0" >>/etc/fstab
}
attach() { losetup --find "/srv/$1.img"; }
is_empty() { ! find "$@" -mindepth 1 | grep .; }
logged() { journalctl -q "${@:2}" | grep -E "$1"; } # PATTERN JOURNALCTL_ARG…
api_has() { as_owner stead operator api "$1" | grep -o "$2"; } # PATH PATTERN
allocations() { api_has /v1/allocations '"ID":"[^"]*"' | sort; }
other_serves() { curl -sSf -m 10 http://127.0.0.1:8081/; }

stopped_in_order() {
  printf '%s\n' 'web received USR1' 'web reached db' 'web exited' 'db received USR2' 'db exited' |
    diff - <(cut -d' ' -f2- $bind_dir/stops)
}
follows_tasks() { # PATTERN : whether systemd logged this during the previous boot, and only after the last task's exit
  logged "$1" -b -1 -o short-monotonic _PID=1 | tr -d '[]' | awk -v exited="$(tail -n 1 $bind_dir/stops)" '
    { print exited; print } $1 < exited + 0 { early = 1 } END { exit early || !NR }'
}

check_shutdown() {
  check_state setup
  until_ok "the other project runs" other_serves
  ok "the services stopped in dependency order, with their signals, grace periods and network" stopped_in_order
  ok "the data disk was unmounted after that" follows_tasks 'Unmounting.*/mnt/data\.\.\.'
  ok "the media disk was unmounted after that" follows_tasks 'Unmounting.*/mnt/media\.\.\.'
  ok "the network was stopped after that" follows_tasks 'Stopped target network-online'
  ok "systemd found no left-over process, killed none and unmounted the disks" \
    not logged 'left-over process|stead.*Killing process|stead.*(Stopping|stop.*) timed out|Failed unmounting.*/mnt/' -b -1 _PID=1
  ok "no allocation was replaced" diff /srv/allocations <(allocations)
  : >$bind_dir/stops
}

first_boot() {
  local disk
  say "first boot: installation, and a slow shutdown with a running agent"
  # multi-user.target waits for the agent, which waits for the disks that this script attaches.
  sed -i 's/^After=.*/After=systemd-user-sessions.service/' /etc/systemd/system/inside.service
  ok "a data disk is created" create_disk data nofail
  ok "a media disk is created" create_disk media nofail,x-systemd.device-timeout=1
  systemctl daemon-reload
  for disk in data media; do
    attach $disk
    until_ok "the $disk disk is mounted" systemctl start /mnt/$disk
  done
  create_owner
  create_project
  echo "data_dir = \"$data_dir\"" >>/etc/stead/tests.hcl
  ok "stead setup" as_owner sudo /srv/stead setup -yes
  start_project
  install -D -m 644 /dev/stdin /srv/other/compose.yaml <<'END'
services:
  other:
    image: oci:/srv/image:web
    command: [-c, exec httpd -f -p 81 -h /www]
    init: true
    restart: always
    ports: ["8081:81"]
END
  ok "the user starts another project without sudo" as_owner 'cd /srv/other && stead compose up'
  allocations >/srv/allocations
  ok "there are three allocations" test "$(wc -l </srv/allocations)" = 3
  ok "the agent restarts" systemctl restart stead
  check_state setup
  # Longer than systemd's default stop timeout, and than the heartbeat TTL.
  echo 95 >$bind_dir/delay
}

second_boot() {
  say "second boot: late disks, and a shutdown with a stopped agent"
  until_ok "the agent waits for the data disk" logged '/mnt/data.* is not mounted' -b -u stead
  ok "nothing is written below the mount points" is_empty /mnt/data /mnt/media
  attach data
  until_ok "the project that needs no other disk runs" other_serves
  until_ok "a task waits for the media disk" api_has /v1/allocations '/mnt/media[^"]* is not mounted'
  ok "nothing is written below its mount point" is_empty /mnt/media
  # systemd no longer waits for this device.
  attach media
  check_shutdown

  echo 10 >$bind_dir/delay
  ok "systemd reloads, which parses the transient units again" systemctl daemon-reload
  ok "the agent stops" systemctl stop stead
  ok "nftables restarts, which flushes all rules" systemctl restart nftables
  until_ok "the published port works without the agent" serves_data
  ok "no task was signalled" test ! -s $bind_dir/stops
}

third_boot() {
  say "third boot: priorities in the journal, and an emptied data directory"
  attach media
  attach data
  check_shutdown
  echo 0 >$bind_dir/delay

  kill -KILL "$(pid_of '^httpd -f -p 81')"
  until_ok "a failed task is logged as a warning" logged 'task failed' -b -u stead -p warning
  ok "the agent's start is logged as information" logged 'stead is running' -b -u stead -p info..info

  ok "the agent stops" systemctl stop stead
  ok "the data directory is moved away" mv $data_dir $data_dir.moved
  mkdir $data_dir
  ok "the agent does not start on an empty directory" not systemctl start stead
  until_ok "the reason is logged as an error" logged 'refusing to start a new cluster' -b -u stead -p err
  systemctl stop stead
  ok "the directory is still empty" is_empty $data_dir
  mv -T $data_dir.moved $data_dir
  ok "the agent starts with its data" systemctl start stead
  check_state setup
  ok "no allocation was replaced" diff /srv/allocations <(allocations)
  ok "systemd found no left-over process" not logged 'left-over process' -b _PID=1
}

echo >>/srv/boots
case $(wc -l </srv/boots) in
  1) first_boot ;;
  2) second_boot ;;
  *) third_boot ;;
esac
finish
