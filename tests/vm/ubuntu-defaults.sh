#!/usr/bin/env bash
# Runs as root in the VM that run.sh boots. Checks the defaults of Ubuntu 26.04: sudo-rs, AppArmor labels that are stacked
# with `unconfined`, and cgroup v2 with a container that nests cgroups.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/owner.sh
export fail_early=
download='curl -fsSL http://127.0.0.1:8000/install.sh'

compose() { stead compose -f /srv/demo/compose.yaml "$@" </dev/null; }
shows() { "${@:2}" >/run/shown 2>&1; cat /run/shown; grep -q -- "$1" /run/shown; } # PATTERN COMMAND…

create_owner
ok "sudo is sudo-rs" shows sudo-rs sudo --version
ok "the release is served" busybox httpd -p 127.0.0.1:8000 -h /srv/site
ok "the script does not prompt behind sudo-rs" shows 'without sudo' enter . "$download | sudo sh"
fail_early=1 ok "the script calls sudo, and setup reads its confirmation" enter . "$download | sh"
ok "the user is the admin" as_owner stead node status

create_image
mkdir /srv/demo
cat >/srv/demo/compose.yaml <<'END'
x-base: &base
  image: docker-archive:/srv/photos.tar
  command: [-c, sleep 9999]
  network_mode: none
  stop_signal: SIGKILL
services:
  plain: *base
  init: {<<: *base, init: true, user: "70", userns_mode: host}
  nested:
    <<: *base
    privileged: true
    command:
      - -ec
      - cd /sys/fs/cgroup; busybox mkdir init; echo 1 >init/cgroup.procs;
        until echo +memory >cgroup.subtree_control; do sleep 1; done; exec sleep 9999
    healthcheck: {test: [CMD, busybox, grep, memory, /sys/fs/cgroup/cgroup.subtree_control], interval: 5s, retries: 20}
END
ok "the project starts, with a health check in nested cgroups" compose up --wait
ok "exec joins the cgroup of the first process" shows 0::/init compose exec -T nested cat /proc/self/cgroup
for service in plain init; do
  ok "$service has a stacked label" shows 'stead-default//&unconfined' compose exec -T $service cat /proc/self/attr/current
  ok "  its processes can signal and inspect each other" compose exec -T $service sh -ec 'sleep 99 & kill $!; kill -CONT 1; echo >/proc/1/fd/1'
  ok "  they own their output" compose exec -T $service busybox chmod o+w /dev/stdout /proc/1/fd/1
done
ok "the project is removed" compose down
ok "doctor's container can send a signal" shows 'a test container ran' stead doctor

# Without the parser, doctor cannot replace the profile.
apparmor_parser --replace <<<'profile stead-default flags=(attach_disconnected) { file, capability, unix, signal receive, }'
rm "$(command -v apparmor_parser)"
ok "doctor reports a profile that denies signals" shows 'denies signals' stead doctor
finish
