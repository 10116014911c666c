#!/usr/bin/env bash
# PID 1 of one boot of the host. Only /etc, /opt, /srv and /var/lib survive it, so Docker and stead use their default paths.
set -euo pipefail
[ $$ = 1 ]
disk=$WORK/disk
mkdir -p "$disk"/{etc,overlay,opt,srv,var/lib}
# The programs may be in one of the directories that the disk covers.
mount -t tmpfs -o mode=755 none /run
mkdir /run/bin
for program in "$WORK"/bin/*; do
  touch "/run/bin/${program##*/}"
  mount --bind "$program" "/run/bin/${program##*/}"
done
mount -t overlay -o "lowerdir=/etc,upperdir=$disk/etc,workdir=$disk/overlay" none /etc
for dir in /opt /srv /var/lib; do mount --bind "$disk$dir" $dir; done
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
mount --make-rshared /
hostname homelab
rm -f /etc/resolv.conf
echo 'nameserver 192.168.77.1' >/etc/resolv.conf
echo '127.0.0.1 localhost homelab' >/etc/hosts
touch "$WORK/booted"
sleep infinity &
wait
