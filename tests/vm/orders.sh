#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Checks each order of installation and removal, and upgrades with an
# invalid configuration.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/owner.sh

declare -A commands=(
  [install]='sudo dpkg -i /srv/stead.deb'
  [remove]='sudo dpkg --remove stead'
  [purge]='sudo dpkg --purge stead'
  [setup]='sudo /srv/stead setup -yes'
  [unsetup]='sudo /srv/stead setup -remove -yes'
)
# A de Bruijn sequence: each ordered pair occurs exactly once. It also runs each command in each state.
walk=(install remove install install setup remove setup purge unsetup setup unsetup install unsetup purge setup setup
  install purge purge remove unsetup unsetup remove remove purge install)
declare -A pairs=() cells=()
state=none

step() { # NAME
  local next=$state status=0 message='' task
  case $state,$1 in
    none,install) next=package ;;
    none,setup) next=setup ;;
    none,unsetup) message='not installed' ;;
    package,remove | setup,unsetup) next=none ;;
    package,purge) next=none message=/var/lib/stead ;;
    package,unsetup) status=1 message='as a package' ;;
    setup,install) status=1 message='setup -remove' ;;
  esac
  cells[$state,$1]=1
  task=$(web_pid)
  ok "from $state, ${commands[$1]} exits with $status" prints $status "$message" "${commands[$1]}"
  check_state $next
  if [ $state != none ] && [ $next != none ]; then ok "  the task kept running" test "$(web_pid)" = "$task"; fi
  case $state,$1 in
    package,remove | setup,unsetup) ok "  the configuration remains" test -s /etc/stead/stead.hcl ;;
    package,purge) ok "  the configuration is deleted" test ! -e /etc/stead/stead.hcl ;;
    *,setup | setup,purge) ok "  the user needs no token" as_owner stead job status ;;
  esac
  ok "  dpkg has no unfinished work" test -z "$(dpkg --audit stead 2>/dev/null)"
  state=$next
}

upgrade_with_invalid_config() { # STATUS COMMAND_LINE
  local before
  before="$(agent_pid) $(web_pid)"
  echo 'client {' >/etc/stead/invalid.hcl
  ok "$2 names the invalid configuration" prints "$1" invalid.hcl "$2"
  ok "  the agent and the task kept running" test "$(agent_pid) $(web_pid)" = "$before"
  ok "  the agent responds" as_owner sudo stead node status
  ok "  dpkg has no unfinished work" test -z "$(dpkg --audit stead 2>/dev/null)"
  rm /etc/stead/invalid.hcl
  ok "the upgrade succeeds after the correction" as_owner "$2"
  check_state $state
}

say "every order of two among the package's and setup's commands"
create_owner
create_project
ok "the package is installed" as_owner "${commands[${walk[0]}]}"
state=package
start_project
for ((n = 1; n < ${#walk[@]}; n++)); do
  step "${walk[n]}"
  pairs[${walk[n - 1]},${walk[n]}]=1
done
ok "the walk had all 25 pairs, and each command in each state" test "${#pairs[@]} ${#cells[@]}" = "25 15"

upgrade_with_invalid_config 0 "${commands[install]}"
step remove
step setup
# A trailing byte makes it another binary.
echo >>/srv/stead
upgrade_with_invalid_config 1 "${commands[setup]}"
finish
