#!/usr/bin/env bash
# Runs as root in the arm64 VM that run.sh boots. Checks what qemu-user cannot: the bridge, nftables and seccomp.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

compose() { stead compose -f /srv/demo/compose.yaml "$@" </dev/null; }
inside() { compose exec -T web /busybox "$@"; }
serves() { curl -sSf -m 30 "$@" | grep -x aarch64; } # CURL_ARG…
serves_https() { stead ingress ca >/run/ca.pem && serves --cacert /run/ca.pem --resolve web.internal:443:127.0.0.1 https://web.internal/; }
is_denied() { not inside "$@" >/run/denied 2>&1 && grep 'not permitted' /run/denied; }
is_on_bridge() { ip link show master stead0 | grep vs && [ ! "/proc/$1/ns/net" -ef /proc/1/ns/net ]; } # PID

# Writes an image of this host's BusyBox, in the format of `docker save`.
create_image() (
  cd /run && busybox tar -cf layer.tar -C /bin busybox || exit
  printf '{"architecture":"arm64","os":"linux","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' \
    "$(sha256sum layer.tar)" >config.json
  echo '[{"Config":"config.json","RepoTags":["web:1"],"Layers":["layer.tar"]}]' >manifest.json
  busybox tar -cf /srv/web.tar layer.tar config.json manifest.json
)

say "$(uname -rm)"
install -D -m 644 /dev/stdin /srv/demo/compose.yaml <<'END'
services:
  web:
    image: docker-archive:/srv/web.tar
    command: [/busybox, sh, -c, "/busybox uname -m >/index.html; exec /busybox httpd -f -h /"]
    init: true
    mem_limit: 64m
    ports: ["8080:80"]
END
ok "an image is created" create_image
ok "systemd answers on D-Bus" busctl status org.freedesktop.systemd1
fail_early=1 ok "stead setup" /srv/stead setup -yes
fail_early=1 ok "the project starts" compose up -domain web=web.internal
until_ok "the container responds on its published port" serves http://127.0.0.1:8080/
web=$(pid_of '^/busybox httpd')
ok "it is on the bridge" is_on_bridge "$web"
ok "it has its memory limit" grep -x 67108864 "$(cgroup_of "$web")/memory.max"
ok "it has a seccomp filter" grep '^Seccomp:.2' "/proc/$web/status"
ok "the filter denies a new user namespace" is_denied unshare -U /busybox true
ok "it reaches itself by name" inside wget -qO- http://web/
until_ok "it is on HTTPS" serves_https
ok "the agent restarts" systemctl restart stead
ok "the container kept running" test -d "/proc/$web/ns"
until_ok "down" compose down
ok "no process is left" not pgrep -f '^/busybox httpd'
finish
