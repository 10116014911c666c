#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Upgrades 0.3.0 under load to the versions of releases.sh, with `stead setup`, or
# with the package if the kernel has the argument stead.method=package. The run with `setup` ends in a power cut during an
# upgrade, and needs a second boot.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/owner.sh

if grep -q stead.method=package /proc/cmdline; then
  method=package binary=/usr/bin/stead undone_status=1
  command_for() { echo "sudo dpkg -i /srv/$1.deb"; }
else
  method=setup binary=/usr/local/bin/stead undone_status=3
  command_for() { echo "sudo /srv/$1 setup -yes"; }
fi

proxy_is_current() { [ "/proc/$(pgrep -x stead-ingress)/exe" -ef $binary ]; }
agent_is() { cmp "/proc/$(agent_pid)/exe" "/srv/$1"; } # VERSION
has_variable() { [ "$(stead var get -item text before)" = kept ]; }
has_no_leftovers() { ! find /usr/bin /usr/local/bin /etc/systemd /usr/lib/systemd/system -name '.*.previous' -o -name '*stead-upgrade*' | grep .; }
doctor_reports() { stead doctor >/run/doctor; grep "$1" /run/doctor; }

client() { # NAME URL CURL_ARG… : logs the result of each request
  until [ -e /run/enough ]; do
    curl -s -m 60 --rate 5/s --cacert /run/load.pem -o /dev/null -w '%{http_code} %{size_download} %{errormsg}\n' \
      "${@:3}" "$2/named/marker?[1-50]" || echo "curl exited with $? at $(uptime_seconds) s"
  done >"/run/requests.$1"
}

start_load() {
  rm -f /run/enough /run/requests.*
  client http2 "https://${domain:?}" --http2 &
  client new-connections "https://$domain" --http1.1 -H 'Connection: close' &
  client published-port http://127.0.0.1:8080 &
  until_ok "three clients send requests" test -s /run/requests.http2 -a -s /run/requests.new-connections -a -s /run/requests.published-port
}

check_load() {
  touch /run/enough
  wait
  ok "  none of $(cat /run/requests.* | wc -l) requests failed" not grep -vx -m 10 '200 11 ' /run/requests.*
  ok "  the container kept running" test "$(web_pid)" = "$task"
}

check_version() { # VERSION
  check_state $method
  ok "  the agent is the version \"$1\"" agent_is "$1"
  until_ok "  so is the only proxy" proxy_is_current
  until_ok "  the project is on HTTPS" serves_https
  ok "  the variable is kept" has_variable
  ok "  no file of the upgrade is left" has_no_leftovers
}

check_undo() { # BROKEN_VERSION INSTALLED_VERSION
  systemctl cat stead >/run/unit
  start_load
  ok "$(command_for "$1") is undone" prints $undone_status 'was undone' "$(command_for "$1")"
  cat /run/printed
  if [ $method = package ]; then ok "  dpkg then only warns" prints 0 'previous version' 'sudo dpkg --configure -a'; fi
  check_version "$2"
  ok "  the unit is as before" diff /run/unit <(systemctl cat stead)
  check_load
}

check_refusal() {
  local agent
  agent=$(agent_pid)
  echo 'client {' >/etc/stead/invalid.hcl
  ok "$(command_for stead) refuses an invalid configuration" prints 1 invalid.hcl "$(command_for stead)"
  rm /etc/stead/invalid.hcl
  ok "  the agent kept running, and its binary is installed" test "/proc/$agent/exe" -ef $binary
}

check_upgrade() {
  rm -rf /var/lib/stead/server/upgrades
  start_load
  ok "$(command_for stead) upgrades" prints 0 'Replaced version 0.3.0' "$(command_for stead)"
  check_version stead
  check_load
  ok "  a snapshot was saved" stead operator snapshot inspect /var/lib/stead/server/upgrades/*
}

begin_hanging_upgrade() {
  /srv/hangs setup -yes >/run/setup.log 2>&1 &
  setup=$!
  until_ok "an upgrade has started an agent that hangs" agent_is hangs
}

check_interruption() {
  start_load
  begin_hanging_upgrade
  ok "  setup is killed" kill -KILL $setup
  ok "  the service restarts" systemctl restart stead
  check_version stead
  check_load
}

cut_power() {
  sync
  begin_hanging_upgrade
  if [ "${failed:?}" != 0 ]; then finish; fi
  say passed
  # Waits until the console has sent the line.
  stty sane </dev/console
  echo b >/proc/sysrq-trigger
}

if [ -e $binary ]; then
  say "after a power cut during an upgrade"
  check_version stead
  ok "  stead doctor reports the upgrade" doctor_reports interrupted
  finish
fi

say "upgrades from 0.3.0 by $method"
create_owner
create_project
ok "0.3.0 is installed" as_owner "$(command_for old)"
start_project -domain "web=$domain"
ok "a variable is stored" stead var put before text=kept
until_ok "the project is on HTTPS" serves_https
cp /run/ca.pem /run/load.pem
task=$(web_pid)

export fail_early=
check_refusal
check_undo hangs old
check_upgrade
check_undo exits stead
ok "  stead doctor reports the upgrade" doctor_reports undone
if [ $method = setup ]; then
  check_interruption
  cut_power
fi
ok "the package is purged" dpkg --purge stead
check_state none
finish
