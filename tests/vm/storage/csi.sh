#!/usr/bin/env bash
# Runs as root in the VM, twice on the same disk. Under systemd, where mounts are shared, a CSI volume must keep its data
# across a reboot and leave no mount. With cgroup v2, a task must be able to open a CDI device.
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

in_app() { stead alloc exec -i=false -job app sh -c "$1"; }
has_file() { in_app "cat /data/file" | grep -x kept; }
has_volume_mount() { grep '^/dev/loop' /proc/mounts; }
has_plugin_mount() { grep -E ' /var/lib/stead/.*csi' /proc/mounts; }
has_loop_device() { losetup --list | grep /images/; }

write_files() {
  mkdir -p /srv/backend /etc/cdi
  echo loop >/etc/modules-load.d/loop.conf
  echo fuse >/etc/modules-load.d/fuse.conf
  printf 'plugin "docker" {\n config {\n allow_privileged = true\n volumes { enabled = true }\n }\n}\n' >/etc/stead/csi.hcl
  echo '{"cdiVersion": "0.6.0", "kind": "example.com/test", "devices": [{"name": "fuse",
    "containerEdits": {"deviceNodes": [{"path": "/dev/fuse"}]}}]}' >/etc/cdi/test.json
  printf 'type = "csi"\nid = "data"\nname = "data"\nplugin_id = "disks"\n' >/srv/data.hcl
  printf 'capability {\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}\n' >>/srv/data.hcl
  cat >/srv/plugin.hcl <<'JOB'
job "plugin" {
  type = "system"
  group "g" {
    task "plugin" {
      driver = "docker"
      config {
        image        = "oci:/srv/csi-image:csi"
        args         = ["-state=/state", "-node-id=vm"]
        volumes      = ["/srv/backend:/state"]
        network_mode = "none"
        privileged   = true
      }
      csi_plugin {
        id             = "disks"
        type           = "monolith"
        health_timeout = "2m"
      }
    }
  }
}
JOB
  cat >/srv/app.hcl <<'JOB'
job "app" {
  group "g" {
    volume "data" {
      type            = "csi"
      source          = "data"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }
    task "app" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image        = "oci:/srv/image:web"
        args         = ["-c", "exec sleep 3600"]
        network_mode = "none"
        devices      = [{ host_path = "example.com/test=fuse" }]
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
    }
  }
}
JOB
}

first_boot() {
  say "first boot"
  write_files
  ok "stead setup" /srv/stead setup -yes
  until_ok "the plugin is submitted" stead job run -detach /srv/plugin.hcl
  until_ok "it creates a volume" stead volume create /srv/data.hcl
  ok "a job that uses it is submitted" stead job run -detach /srv/app.hcl
  until_ok "the task writes a file" in_app "echo kept >/data/file"
  ok "the volume is mounted on the host" has_volume_mount
  ok "the task opens its CDI device" in_app ": <>/dev/fuse"
  ok "the agent restarts" systemctl restart stead
  until_ok "the task still has the file" has_file
  touch /srv/rebooted
}

second_boot() {
  say "second boot"
  until_ok "the file is still there" has_file
  ok "the job stops" stead job stop -purge app
  until_ok "the volume is unmounted" not has_volume_mount
  until_ok "it can be deleted" stead volume delete -yes -force data
  ok "its loop device is detached" not has_loop_device
  ok "the plugin stops" stead job stop -purge plugin
  until_ok "it leaves no mount" not has_plugin_mount
}

ip link set lo up
modprobe -a loop fuse
if [ -e /srv/rebooted ]; then second_boot; else first_boot; fi
if [ "${failed:?}" != 0 ]; then stead operator api /v1/allocations | grep -o '"DisplayMessage":"[^"]*"'; fi
finish
