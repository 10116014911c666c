# shellcheck shell=bash
# `setup -host` with sudo, unsuitable binaries, a full disk and the Debian package.
. "$REPO/tests/remote/lab.sh"
server server1 1
typing() { on laptop python3 "$WORK/terminal.py" "$@"; }

exits 1 'expected a Linux binary' stead setup -host server1 -binary /etc/passwd
exits 1 'names several hosts' stead setup -host server1,server2
exits 1 'requires -token' stead setup -host server1 -join 10.0.0.2
exits 1 'pass -yes' stead setup -host server1 -remove
cp /bin/true foreign
if [ "$(uname -m)" = x86_64 ]; then printf '\xb7'; else printf '\x3e'; fi | dd of=foreign bs=1 seek=18 conv=notrunc status=none
exits 1 "the host is $(uname -m)" stead setup -host server1 -binary "$WORK/foreign"
LC_ALL=C sed 's/GLIBC_2\.34/GLIBC_9.99/' /bin/true >newer
exits 1 'GLIBC_9.99.*the host has glibc 2' stead setup -host server1 -binary "$WORK/newer"
on server1 mount -t tmpfs -o size=1m none /var/tmp
exits 1 'No space left' stead setup -host server1
on server1 umount /var/tmp
printf '#!/bin/sh\n/usr/bin/head "$@" | tr a b\n' | install /dev/stdin server1/bin/head
exits 1 'another SHA-256' stead setup -host server1 -binary /bin/true
rm server1/bin/head
exits 1 'sudo needs a password' stead setup -host ada@server1
exits 0 'setup cancelled' typing 'Proceed?' n -- stead setup -host server1
[ "$(ls -A server1/bin)" = systemctl ]
[ -z "$(on server1 ls -A /var/tmp)" ]

exits 0 'exit code 0' typing 'Password for' wrong 'Password for' "it's secret" 'Proceed?' y -- \
  stead setup -host ada@server1 -binary "$WORK/foreign" -binary "$WORK/stead"
[ "$(grep -c -e secret -e 'copy this binary' output)" = 1 ]
runs server1 stead
exits 0 server1 stead node status -address ssh://ada@server1
exits 1 "a 'b; c.: this host has no such user" stead setup -host server1 -admin-user "a 'b; c"

# This host has its own /usr and its own database of packages.
server client1 2
echo 'ada ALL=(ALL) NOPASSWD: ALL' >>client1/etc/sudoers
on client1 bash -ec 'mkdir /run/{upper,work}
  mount -t overlay -o lowerdir=/usr,upperdir=/run/upper,workdir=/run/work usr /usr
  mount --bind /run/lab/host/bin /usr/local/bin; cp /usr/local/bin/systemctl /usr/bin
  mount -t tmpfs none /var/cache; mount -t tmpfs none /var/log
  mkdir -p /var/lib/dpkg/{info,updates} /var/{lib,cache,log}/apt /etc/apt/{apt.conf,sources.list,preferences}.d'
for name in libc6 libgcc-s1; do
  printf 'Package: %s\nStatus: install ok installed\nVersion: 9\nArchitecture: all\nMaintainer: a\nDescription: a\n\n' $name
  touch client1/lib/dpkg/info/$name.list
done >client1/lib/dpkg/status
export DPKG_DEB_COMPRESSOR_TYPE=none
bash "$REPO/systemd/package.sh" "$WORK/stead" "$WORK"
another_build next
dpkg-deb -R stead_*.deb tree
cp next tree/usr/bin/stead
dpkg-deb -b tree next.deb

exits 1 'installed without the package' stead setup -cluster -host server1 -binary "$WORK/next.deb"
on client1 rmdir /run/systemd/system
exits 1 'requires systemd' stead setup -host client1 -join ssh://server1
[ ! -e server1/etc/stead/00-accept-nodes.hcl ]
on client1 mkdir /run/systemd/system
exits 0 'client1 has stead' stead setup -host ada@client1 -binary "$WORK"/stead_*.deb -join ssh://server1
eventually prints 'client1 .* ready' stead node status -address ssh://server1
exits 1 'not upgraded, because it is a Debian package' stead setup -host client1 -binary "$WORK/next"
echo 'not valid {' >client1/etc/stead/broken.hcl
exits 1 'broken.hcl' stead setup -host client1 -binary "$WORK/next.deb"
rm client1/etc/stead/broken.hcl
STEAD_UPGRADE_TIMEOUT=soon exits 1 'invalid STEAD_UPGRADE_TIMEOUT' stead setup -host server1 -binary "$WORK/next"
exits 0 'only voter' stead setup -cluster -host client1,server1 -binary "$WORK/next" -binary "$WORK/next.deb"
runs server1 next
runs client1 next
exits 0 'has been removed' stead setup -host server1 -remove -yes
[ "$(ls -A server1/bin)" = systemctl ]
