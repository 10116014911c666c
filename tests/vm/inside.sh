#!/usr/bin/env bash
# Runs as root in the machine that run.sh boots. Ends with "== passed" or says what failed.
set -uo pipefail
failed=0
say() { printf '== %s\n' "$*"; }
ok() { # WHAT COMMAND…
  local what=$1
  shift
  if "$@" >/run/out 2>&1; then say "ok: $what"; else
    say "FAILED: $what"
    cat /run/out
    failed=1
  fi
}
until_ok() { # WHAT COMMAND… : tried until it succeeds, for a minute
  local what=$1 n
  shift
  for n in $(seq 300); do
    if "$@" >/run/out 2>&1; then say "ok: $what"; return; fi
    read -rt 0.2 <> <(:)
  done
  say "FAILED: $what"
  cat /run/out
  failed=1
}
still() { # SECONDS WHAT COMMAND… : succeeds each time for that long
  local end=$(($(cut -d. -f1 /proc/uptime) + $1)) what=$2
  shift 2
  while [ "$(cut -d. -f1 /proc/uptime)" -lt "$end" ]; do
    if ! "$@" >/run/out 2>&1; then
      say "FAILED: $what"
      cat /run/out
      failed=1
      return
    fi
    read -rt 0.5 <> <(:)
  done
  say "ok: $what"
}
alloc() { stead job status -verbose machine | awk -v group="$1" 'length($1) == 36 && $5 == group { print $1; exit }'; }
pid_of() { pgrep -f "$1" | head -1; }
modules() { cut -d' ' -f1 /proc/modules; }
is_listed() { # whether stead's list of modules, with those that they need, has all that were loaded for it
  local listed
  # shellcheck disable=SC2046
  listed=$(modprobe --show-depends -a $(grep -v '^#' /etc/modules-load.d/stead.conf)) || return
  sed 's,.*/,,; s,\.ko.*,,; y,-,_,' <<<"$listed" >>/run/modules
  # That one is part of nf_tables since Linux 6.3, where to name it would be an error at each boot.
  ! modules | grep -vxF -f /run/modules -e nft_objref
}
cgroup_of() { echo "/sys/fs/cgroup$(sed 's/^0:://' "/proc/$1/cgroup")"; }

say "$(uname -r), $(stat -f -c %T /sys/fs/cgroup) at /sys/fs/cgroup"
ok "the machine has cgroup v2" test "$(stat -f -c %T /sys/fs/cgroup)" = cgroup2fs
ip link set lo up
udevadm settle
modules >/run/modules
ok "stead setup installs and starts it" /srv/stead setup -yes
ok "it starts with the machine" systemctl is-enabled stead
ok "a second setup finds nothing to do" sh -c '/srv/stead setup -dry-run | grep "is installed and runs"'
# No name server answers in here.
ok "the doctor finds nothing else that does not work" sh -c '! stead doctor | grep "^BAD" | grep -v " names "'
until_ok "the node is ready" sh -c 'test -n "$(stead node status -quiet -filter "Status == \"ready\"")"'
ok "stead job run" stead job run -detach /srv/jobs.hcl
until_ok "the container answers on its published port" curl -sf http://127.0.0.1:8080/
grep -q "served inside the machine" /run/out || { say "FAILED: another page"; failed=1; }
ok "the modules that it took are loaded at the next boot" is_listed
ok "udev has no complaint" sh -c 'udevadm settle && journalctl -b -q -p warning -u systemd-udevd >/run/warned &&
  ! grep "stead\|vs[0-9a-f]" /run/warned'
ok "its link is no device of systemd's" sh -c 'udevadm settle && ls -d /sys/class/net/vs* &&
  systemctl -t device --state=active >/run/devices && ! grep net-vs /run/devices'
ok "udev runs systemd-sysctl for the bridge alone" sh -c 'runs() { udevadm test "$1" 2>/dev/null | grep systemd-sysctl; }
  runs /sys/class/net/stead0 && ! runs /sys/class/net/vs*'
web=$(alloc web)
until_ok "all that should run runs" sh -c '[ "$(stead operator api /v1/allocations | grep -o "\"ClientStatus\":\"running\"" | wc -l)" = 3 ]'

httpd=$(pid_of 'httpd -f -p 80')
cgroup=$(cgroup_of "$httpd")
say "the web server is process $httpd in $cgroup"
ok "its memory is limited" test "$(cat "$cgroup/memory.max")" = $((48 * 1024 * 1024))
ok "its processor share is set" test "$(cat "$cgroup/cpu.weight")" -ge 1
ok "its processes are limited" test "$(cat "$cgroup/pids.max")" != max
ok "a device of the list can be read" stead alloc exec "$web" /bin/head -c 1 /dev/urandom
ok "another can be made but not opened" sh -c "! stead alloc exec $web /bin/sh -c '/bin/mknod /tmp/disk b 254 0 && /bin/cat /tmp/disk'"
until_ok "a task that eats too much is ended, and people are told why" sh -c "stead alloc status $(alloc hungry) | grep -i 'OOM'"

raw=$(pid_of 'sleep 100000')
ok "tasks do not have the agent's protection" sh -c "[ \"\$(cat /proc/$httpd/oom_score_adj /proc/$raw/oom_score_adj | sort -u)\" = 0 ]"
ok "systemd restarts the agent" systemctl restart stead
until_ok "it answers again" stead node status
ok "the tasks did not notice" sh -c "[ -d /proc/$httpd ] && [ -d /proc/$raw ] && curl -sf http://127.0.0.1:8080/"
until_ok "it still counts them as running" sh -c '[ "$(stead operator api /v1/allocations | grep -o "\"ClientStatus\":\"running\"" | wc -l)" = 3 ]'
for jump in +3600 -7200 +3600; do
  date -s "@$(($(date +%s) + jump))" >/dev/null
  # Longer than a node may be silent.
  still 25 "all goes on when the clock jumps by $jump s" sh -c "[ -d /proc/$httpd ] && [ -d /proc/$raw ] &&
    [ \"\$(stead operator api /v1/allocations | grep -o '\"ClientStatus\":\"running\"' | wc -l)\" = 3 ] &&
    [ -n \"\$(stead node status -quiet -filter 'Status == \"ready\"')\" ] && stead var put -force clock now=$jump"
done
cat >/srv/again.hcl <<'JOB'
job "again" {
  type = "batch"
  group "g" {
    restart {
      attempts = 1
      delay    = "10s"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "if mkdir /srv/once; then exit 1; fi; touch /srv/twice"]
      }
    }
  }
}
JOB
stead job run -detach /srv/again.hcl >/dev/null
until_ok "a task waits to be started again" sh -c 'stead operator api /v1/job/again/allocations | grep -q Restarting'
date -s "@$(($(date +%s) - 3600))" >/dev/null
until_ok "no longer for a clock that is set back" test -e /srv/twice
date -s "@$(($(date +%s) + 3600))" >/dev/null
stead job stop -purge -detach again >/dev/null
cat >/srv/slow.hcl <<'JOB'
job "slow" {
  group "g" {
    update {
      min_healthy_time = "30s"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["200000"]
      }
    }
  }
}
JOB
stead job run -detach /srv/slow.hcl >/dev/null
until_ok "a deployment waits for health" sh -c 'stead operator api /v1/job/slow/allocations | grep -q "\"State\":\"running\""'
date -s "@$(($(date +%s) + 3600))" >/dev/null
until_ok "its deadlines do not pass with a clock that is set forward" sh -c 'stead job deployments slow | grep successful'
date -s "@$(($(date +%s) - 3600))" >/dev/null
stead job stop -purge -detach slow >/dev/null
# A disk on which the file system gives up, as after an error of the hardware.
truncate --size=200M /srv/disk.img
mkfs.ext4 -q /srv/disk.img
mkdir /srv/disk
mount -o loop /srv/disk.img /srv/disk
printf 'data_dir = "/srv/disk/data"\nports {\n http = 5646\n rpc = 5647\n}\nserver {\n enabled = true\n}\n' >/srv/disk.hcl
stead agent -config /srv/disk.hcl >/srv/disk.log 2>&1 &
put() { stead var put -force -address unix:///srv/disk/data/api.sock disk now=1 2>&1; }
until_ok "another agent has a disk of its own" put
mount -o remount,abort /srv/disk
says_so() { [[ $(put) == *"rejects writes"* ]]; }
until_ok "a disk that takes no writes is told of" says_so
kill %%
wait %%
umount /srv/disk
ok "logs of before" sh -c "stead alloc logs $(alloc isolated) | grep isolated"
ok "stead job stop -purge" stead job stop -detach -purge machine
until_ok "nothing runs any more" sh -c '! pgrep -f "[s]leep 100000|[h]ttpd -f"'
until_ok "it is collected" sh -c 'stead system gc && [ "$(stead operator api /v1/allocations)" = "[]" ]'
until_ok "no mount is left" sh -c '! grep -E " /(var/lib|run)/stead/" /proc/mounts'
until_ok "no network namespace is left" sh -c '[ -z "$(ls /run/stead/netns 2>/dev/null)" ]'
until_ok "no cgroup of a task is left" sh -c '[ -z "$(find /sys/fs/cgroup -type d -path "*stead*" -name "*.*-*")" ] || { find /sys/fs/cgroup -type d -path "*stead*"; false; }'

ok "another job" stead job run -detach /srv/jobs.hcl
until_ok "it runs" pgrep -f '[s]leep 100000'
ok "the package is refused beside it" sh -c '! dpkg -i /srv/stead.deb 2>/run/refused && grep "setup -remove" /run/refused'
echo 'bind_addr = "10.9.9.9"' >/etc/stead/zz-moved.hcl
rm /etc/modules-load.d/stead.conf
ok "setup leaves an agent alone that would not start again" sh -c '/srv/stead setup -yes 2>&1 | grep "no address 10.9.9.9" &&
  systemctl is-active stead'
ok "which it does not" sh -c '! systemctl restart stead'
ok "stead setup -remove, all the same" /srv/stead setup -remove -yes
rm /etc/stead/zz-moved.hcl
ok "no task is left" sh -c '! pgrep -f "[s]leep 100000|[h]ttpd -f|[s]tead-shim"'
ok "nor program and service" sh -c '[ ! -e /usr/local/bin/stead ] && ! find /etc/udev /etc/modules-load.d | grep stead && ! systemctl cat stead'
ok "the package installs and starts it" dpkg -i /srv/stead.deb
until_ok "the job of before runs again" pgrep -f '[s]leep 100000'
ok "setup leaves it to the package" sh -c '/srv/stead setup -remove -yes 2>&1 | grep "as a package"'
ok "the package is purged" dpkg --purge stead
ok "no task is left" sh -c '! pgrep -f "[s]leep 100000|[h]ttpd -f|[s]tead-shim"'
ok "nor data" sh -c '[ ! -e /var/lib/stead ] && ! grep stead /proc/mounts'
# A server on another box, as far as this one can tell.
ip netns add other
ip link add other0 type veth peer name eth0 netns other
ip address add 10.99.0.2/24 dev other0
ip -n other address add 10.99.0.1/24 dev eth0
ip link set other0 up
ip -n other link set eth0 up
ip -n other link set lo up
cat >/srv/other.hcl <<'END'
data_dir  = "/srv/other"
bind_addr = "10.99.0.1"
addresses { http = "127.0.0.1" }
tls { rpc = true }
server { enabled = true }
END
other() { STEAD_ADDR=unix:///srv/other/api.sock ip netns exec other /srv/stead "$@"; }
other agent -config /srv/other.hcl >/srv/other.log 2>&1 &
until_ok "a server runs elsewhere" other status
token=$(other operator join-token -client)
# With a disk of its own.
mkdir /var/lib/stead
mount -t tmpfs data /var/lib/stead
ok "one command installs stead and joins it" /srv/stead setup -yes -join 10.99.0.1 -token "$token"
has_another() { other node status | grep ready; }
until_ok "the server has another node" has_another
ok "the token is not kept" test ! -e /var/lib/stead/join-token
ok "it goes again" /srv/stead setup -remove -purge -yes
ok "and leaves nothing" sh -c '[ -z "$(ls -A /var/lib/stead)" ] && [ ! -e /etc/stead ] && ! systemctl cat stead'
if [ $failed = 0 ]; then say passed; else
  journalctl -u stead --no-pager | tail -n 60
  say "not passed"
fi
sync
exit 0
