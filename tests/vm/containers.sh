#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots, twice on the same disk. The first boot checks the systemd scope, AppArmor,
# the tun device and OOM events. The second has no memory controller and no apparmor_parser.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh
scope=/sys/fs/cgroup/stead.slice/stead-tasks.scope
label='stead-default\( (enforce)\|//&unconfined .*\)'

logged() { grep -x "$2" /var/lib/stead/alloc/*/alloc/logs/"$1".stdout.0; } # TASK LINE
agent_logged() { journalctl -b -u stead --no-pager | grep "$1"; }
is_in() { [ "$(dirname "$(cgroup_of "$1")")" = "$2" ]; } # PID PARENT_CGROUP
has_limit() { [ "$(cat "$(cgroup_of "$1")/memory.max")" = $((48 * 1024 * 1024)) ]; }
shims_are_in_scope() { [ "$(pgrep -x stead-shim | grep -cxF -f $scope/shims/cgroup.procs)" = "$1" ]; }
tasks_are_intact() { has_limit "$old" && has_limit "$new" && shims_are_in_scope 3; }
has_oom_event() { stead operator api /v1/job/features/allocations | grep "process of the task was OOM-killed"; }
exec_is_confined() { stead alloc exec -i=false -job -task confined features cat /proc/self/attr/current | grep stead-default; }
doctor_warns() { stead doctor >/run/doctor; grep "missing controllers: memory" /run/doctor && grep "apparmor_parser" /run/doctor; }

first_boot() {
  say "first boot"
  # With an explicit parent, the layout is that of 0.1.0: tasks in the parent, and shims in the agent's unit.
  echo 'client { cgroup_parent = "stead.slice" }' >/etc/stead/parent.hcl
  printf 'plugin "docker" {\n config {\n allow_caps = ["all"]\n }\n}\n' >/etc/stead/caps.hcl
  cat >/srv/old.hcl <<'JOB'
job "old" {
  group "g" {
    task "old" {
      driver       = "container"
      kill_timeout = "1s"
      config {
        image = "oci:/srv/image:web"
        args  = ["-c", "exec sleep 300000"]
      }
      resources {
        memory = 48
      }
    }
  }
}
JOB
  ok "stead setup" /srv/stead setup -yes
  until_ok "a job is submitted" stead job run -detach /srv/old.hcl
  until_ok "its task runs" pgrep -f '^sleep 300000'
  old=$(pid_of '^sleep 300000')
  old_cgroup=$(cgroup_of "$old")
  ok "an explicit cgroup_parent is obeyed" is_in "$old" /sys/fs/cgroup/stead.slice
  ok "no scope is created for it" not systemctl is-active stead-tasks.scope

  rm /etc/stead/parent.hcl
  ok "the agent restarts with the default parent" systemctl restart stead
  until_ok "the earlier shim moves into the scope" shims_are_in_scope 1
  ok "the earlier task keeps its limit" has_limit "$old"
  until_ok "another job is submitted" stead job run -detach /srv/containers.hcl
  until_ok "its task runs" pgrep -f '^sleep 300001'
  new=$(pid_of '^sleep 300001')
  ok "a new task is in the scope" is_in "$new" $scope
  ok "the scope is delegated" test "$(systemctl show -P Delegate stead-tasks.scope)" = yes

  ok "the container can open the tun device" logged confined "tun opened"
  ok "AppArmor confines the program" logged confined "program $label"
  ok "AppArmor confines init, whose output can be reopened" logged confined "init $label"
  ok "AppArmor confines alloc exec" exec_is_confined
  ok "the profile denies mounts" logged confined "mount denied"
  until_ok "apparmor=unconfined allows them" logged unconfined "mount allowed"
  touch "$(echo /var/lib/stead/alloc/*/unconfined/local)/go"
  until_ok "a child over the memory limit is killed" logged unconfined "dd exited with 137"
  until_ok "the task gets an event" has_oom_event

  ok "systemd reloads" systemctl daemon-reload
  ok "the agent stops" systemctl stop stead
  ok "nothing is left in the agent's unit" test ! -e /sys/fs/cgroup/system.slice/stead.service
  ok "tasks, limits and shims are intact" tasks_are_intact
  ok "the agent starts" systemctl start stead
  until_ok "the earlier job is stopped" stead job stop -detach old
  until_ok "its task and cgroup are gone" test ! -e "$old_cgroup"
  ok "the new task was never restarted" has_limit "$new"
  ok "the agent could always use the scope" not agent_logged "failed to create the systemd scope"
  rm "$(command -v apparmor_parser)"
}

second_boot() {
  say "second boot, without the memory controller and apparmor_parser"
  ok "the kernel has no memory controller" not grep memory /sys/fs/cgroup/cgroup.controllers
  ok "at shutdown, the agent stopped its task" logged confined "stopped by the agent"
  ok "systemd did not signal the task" not logged confined "stopped by systemd"
  until_ok "a container runs without its memory limit" logged unconfined "dd exited with 0"
  until_ok "a container runs without the profile" logged confined "program unconfined"
  ok "the log warns about the controller" agent_logged "cgroup controllers are missing"
  ok "the log warns about AppArmor" agent_logged "without an AppArmor profile"
  ok "stead doctor warns about both" doctor_warns
}

ip link set lo up
if grep -q cgroup_disable=memory /proc/cmdline; then second_boot; else first_boot; fi
if [ "${failed:?}" != 0 ]; then
  tail -n 20 /var/lib/stead/alloc/*/alloc/logs/*.0
  stead operator api /v1/allocations | grep -o '"DisplayMessage":"[^"]*"'
  systemd-cgls --no-pager /stead.slice
  journalctl -b -k --no-pager | grep -i apparmor | tail -n 20
fi
finish
