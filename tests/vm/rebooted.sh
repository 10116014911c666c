#!/usr/bin/env bash
# Runs as root on each boot of the VM of reboot.sh. The first boot creates the containers. The second measures when
# stead's containers started, and the third Podman's.
set -uo pipefail
say() { printf '== %s\n' "$*"; }
word() { sed -n "s/.*stead\.$1=\([a-z0-9]*\).*/\1/p" /proc/cmdline; }
fail() {
  say "FAILED: $*"
  journalctl -b --no-pager | tail -n 60
  exit 1
}
containers=$(word containers)
programs() { pgrep -f '^/bin/busybox httpd -f -p 80'; }
until_all_run() {
  local n
  for n in $(seq 50); do
    # Poll rarely: polling takes CPU from the measurement, and the kernel records the start times anyway.
    read -rt 10 <> <(:)
    if [ "$(programs | wc -l)" = "$containers" ]; then return; fi
  done
  stead job status
  fail "$(programs | wc -l) of $containers containers are running at the timeout"
}
last_began() { # start time of the last container, in seconds since boot (proc(5), field 22 of stat)
  for pid in $(programs); do cut -d' ' -f22 "/proc/$pid/stat"; done | sort -n | tail -1 | awk '{ print $1 / 100 }'
}
began() { # UNIT… : start time of the first unit
  systemctl show -p InactiveExitTimestampMonotonic --value "$@" | grep . | sort -n | awk 'NR == 1 { print $1 / 1e6 }'
}
took() { awk "BEGIN { print $(last_began) - $(began "$@") }"; }
units() { seq -f 'container-web%g.service' "$containers"; }
has_quadlets() { [ -x /usr/libexec/podman/quadlet ]; }
quadlet() { # IMAGE PORT
  cat <<UNIT
[Container]
Image=$1
Exec=-c "exec /bin/busybox httpd -f -p 80 -h /www"
PublishPort=$2:80
PodmanArgs=--memory 16m
[Service]
TimeoutStartSec=900
[Install]
WantedBy=default.target
UNIT
}
enable_units() {
  # shellcheck disable=SC2046
  if has_quadlets; then install -D -m 644 -t /etc/containers/systemd /srv/*.container; else systemctl -q enable $(units); fi
}
make_units() { # the same containers, each with its own port
  local image n
  image=$(podman pull -q oci:/srv/image:web) || fail "podman pull"
  cd /etc/systemd/system || fail "cd"
  for n in $(seq "$containers"); do
    if has_quadlets; then
      quadlet "$image" "$((9000 + n))" >"/srv/container-web$n.container"
      continue
    fi
    podman create -q --name "web$n" -p "$((9000 + n)):80" --memory 16m "$image" \
      -c 'exec /bin/busybox httpd -f -p 80 -h /www' >/dev/null || fail "podman create"
    podman generate systemd --new --files --start-timeout 900 --name "web$n" >/dev/null || fail "podman generate systemd"
    podman rm "web$n" >/dev/null
  done
}
ip link set lo up
case $(word then) in
  prepare)
    /srv/stead setup -yes >/dev/null || fail "stead setup"
    cat >/srv/reboot.hcl <<'JOB'
job "web@" {
  group "web" {
    ephemeral_disk {
      size = 10
    }
    network {
      mode = "bridge"
      port "http" {
        to = 80
      }
    }
    task "httpd" {
      driver = "container"
      config {
        image   = "oci:/srv/image:web"
        command = "-c"
        args    = ["exec /bin/busybox httpd -f -p 80 -h /www"]
        ports   = ["http"]
      }
      logs {
        max_files     = 1
        max_file_size = 5
      }
      resources {
        cpu    = 10
        memory = 16
      }
    }
  }
}
JOB
    for n in $(seq "$containers"); do
      sed "s/@/$n/" /srv/reboot.hcl | stead job run -detach - || fail "stead job run"
    done
    until_all_run
    make_units
    # Neither measurement needs these services.
    systemctl -q mask podman podman-restart podman-auto-update podman-clean-transient || fail "mask Podman's own services"
    ;;
  look)
    until_all_run
    say "$containers jobs run $(took stead) s after the agent's start, $(last_began) s after the kernel's"
    # Remove stead before the next boot, but preload the same modules for Podman.
    cp /etc/modules-load.d/{stead,peer}.conf
    stead setup -remove -yes >/dev/null || fail "stead setup -remove"
    enable_units || fail "enable Podman's units"
    ;;
  peer)
    until_all_run
    kind=$(has_quadlets && echo quadlet || echo unit)
    # shellcheck disable=SC2046
    say "$containers containers run $(took $(units)) s after the start of Podman's first $kind, $(last_began) s after the kernel's"
    ;;
esac
sync
say "done"
