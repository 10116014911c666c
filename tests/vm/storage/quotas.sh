#!/usr/bin/env bash
# Runs as root in the VM, once. Limits named volumes with project quotas on XFS and ext4.
#
# Debian packages: xfsprogs, e2fsprogs
# Kernel modules: loop, xfs, quota_v2
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

has_event() { stead operator api "/v1/job/$1/allocations" | grep -F "$2"; } # JOB TEXT
is_complete() { has_event "$1" '"ClientStatus":"complete"'; }
volume_id() { stead operator api '/v1/volumes?type=host' | grep -o "\"ID\":\"[^\"]*\",\"Name\":\"$1\"" | cut -d'"' -f4; }
has_limit() { stead operator api "/v1/volume/host/$(volume_id "$1")/usage" | grep "\"LimitBytes\":$(($2 << 20))"; } # VOLUME MIB
deletes() { stead operator api -X DELETE "/v1/volume/host/$(volume_id "$1")" && [ -z "$(volume_id "$1")" ]; }

write_20_mib() { # JOB VOLUME SIZE
  stead job run -detach - <<JOB
job "$1" {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "docker"
      config {
        image        = "oci:/srv/image:web"
        network_mode = "none"
        args         = ["-ec", "dd if=/dev/zero of=/www/big bs=64k count=320 conv=fsync"]
        mount {
          source = "$2"
          target = "/www"
          volume_options {
            driver_config {
              options { size = "$3" }
            }
          }
        }
      }
    }
  }
}
JOB
}

use_disk() { # NAME MOUNT_OPTIONS MKFS…
  local name=$1 options=$2
  shift 2
  truncate --size 320M "/srv/$name.img" && "$@" -q "/srv/$name.img" && mkdir "/srv/$name" &&
    mount -o "loop,$options" "/srv/$name.img" "/srv/$name" &&
    echo "client { host_volumes_dir = \"/srv/$name/volumes\" }" >/etc/stead/volumes.hcl && systemctl restart stead
}

check_limits() { # NAME
  until_ok "$1: a job that exceeds its limit is submitted" write_20_mib "$1-full" "$1-a" 16M
  until_ok "$1: it gets an event" has_event "$1-full" "The volume \`$1-a\` is full"
  until_ok "$1: the usage shows the limit" has_limit "$1-a" 16
  ok "$1: a job with another volume is submitted" write_20_mib "$1-other" "$1-b" 24M
  until_ok "$1: that volume has its own quota" is_complete "$1-other"
  ok "$1: a job that raises the limit is submitted" write_20_mib "$1-grown" "$1-a" 32M
  until_ok "$1: the data now fits" is_complete "$1-grown"
  until_ok "$1: the usage shows the new limit" has_limit "$1-a" 32
  ok "$1: the jobs that mount the volume are purged" stead job stop -purge -detach "$1-full" "$1-grown"
  until_ok "$1: the volume is deleted" deletes "$1-a"
}

ip link set lo up
ok "stead setup" /srv/stead setup -yes
ok "the agent uses XFS with project quotas" use_disk xfs prjquota mkfs.xfs
check_limits xfs
ok "the agent uses ext4 with project quotas" use_disk ext4 prjquota mkfs.ext4 -I 256 -O quota,project
check_limits ext4
ok "the agent uses ext4 that only counts" use_disk counted rw mkfs.ext4 -I 256 -O quota,project
until_ok "a job with a limit is submitted" write_20_mib counted counted 16M
until_ok "it gets a notice" has_event counted "is not enforced"
if [ "${failed:?}" != 0 ]; then stead operator api /v1/allocations | grep -o '"DisplayMessage":"[^"]*"'; fi
finish
