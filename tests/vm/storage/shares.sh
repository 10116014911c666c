#!/usr/bin/env bash
# Runs as root in the VM, once. Mounts Docker volumes from NFS and Samba servers on loopback, and from ones that hang.
#
# Debian packages: nfs-kernel-server, samba
# Kernel modules: nfsd, nfs, nfsv3, nfsv4, cifs, and the ciphers that cifs loads
# shellcheck disable=SC2317 # the functions are called through ok and until_ok
set -uo pipefail
. /srv/checks.sh

has_event() { stead operator api "/v1/job/$1/allocations" | grep -F "$2"; } # JOB TEXT
is_complete() { has_event "$1" '"ClientStatus":"complete"'; }
has_client_mount() { grep -E ' (nfs4?|cifs) ' /proc/[0-9]*/mounts; }
shows_password() { grep -r -D skip hunter2 /var/lib/stead || journalctl -u stead | grep hunter2; }

run_job() { # NAME TYPE DEVICE OPTIONS
  stead var put -force "nomad/jobs/$1" password=hunter2 || return
  stead job run -detach - <<JOB
job "$1" {
  type = "batch"
  group "g" {
    restart { attempts = 0 }
    reschedule { attempts = 0 }
    task "t" {
      driver = "docker"
      secret "nas" {
        provider = "nomad"
        path     = "nomad/jobs/$1"
      }
      config {
        image        = "oci:/srv/image:web"
        network_mode = "none"
        args         = ["-ec", "cat /www/index.html >/www/$1"]
        mount {
          type   = "volume"
          source = "$1"
          target = "/www"
          volume_options {
            driver_config {
              options {
                type   = "$2"
                device = "$3"
                o      = "$4"
              }
            }
          }
        }
      }
    }
  }
}
JOB
}

start_servers() {
  mkdir -p /srv/export/{nfs4,nfs3} /srv/share
  echo '/srv/export 127.0.0.1(rw,no_root_squash,no_subtree_check)' >/etc/exports
  printf '[global]\ninterfaces = lo\nbind interfaces only = yes\n[share]\npath = /srv/share\nread only = no\n' >/etc/samba/smb.conf
  # The server accepts no new files during its grace period.
  printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >/etc/nfs.conf
  systemctl restart rpcbind nfs-server smbd && printf 'hunter2\nhunter2\n' | smbpasswd -s -a root
}

ip link set lo up
grep -q localhost /etc/hosts || echo '127.0.0.1 localhost' >>/etc/hosts
mkdir -p /etc/stead
printf 'plugin "docker" {\n config {\n volumes { enabled = true }\n }\n}\n' >/etc/stead/volumes.hcl
ok "the servers start" start_servers
ok "stead setup" /srv/stead setup -yes

ok "a silent server starts" systemd-run --unit silent busybox nc -ll -p 2050 -e sleep 600
until_ok "a job for it is submitted" run_job silent nfs :/a addr=127.0.0.1,port=2050,nfsvers=4
ok "an NFS 4 job is submitted" run_job nfs4 nfs :/srv/export/nfs4 addr=localhost,rw,nfsvers=4
ok "an NFS 3 job is submitted" run_job nfs3 nfs 127.0.0.1:/srv/export/nfs3 nfsvers=3,nolock,soft
# shellcheck disable=SC2016 # the agent expands the secret
ok "a CIFS job is submitted" run_job cifs cifs //localhost/share 'username=root,password=${secret.nas.password},vers=3.0'
for job in nfs4 nfs3 cifs; do until_ok "$job completes" is_complete $job; done
for file in /srv/export/nfs4/nfs4 /srv/export/nfs3/nfs3 /srv/share/cifs; do
  ok "$file has the image's content" grep "served inside the machine" $file
done
until_ok "the silent server gives an event" has_event silent "on port 2050: no response in 20 s"

ok "a server that responds only once starts" \
  systemd-run --unit once busybox nc -ll -p 2051 -e sh -c 'mkdir /run/responded 2>/dev/null && echo; sleep 600'
until_ok "a job for it is submitted" run_job once nfs :/a addr=127.0.0.1,port=2051,nfsvers=4
until_ok "its mount times out" has_event once "failed to mount nfs :/a: timed out after 20 s"

ok "a job with a wrong password is submitted" run_job denied cifs //127.0.0.1/share username=root,password=wrong
until_ok "it gives an event" has_event denied "check the credentials"
ok "a job with a missing export is submitted" run_job missing nfs :/srv/export/none addr=127.0.0.1,nfsvers=4
until_ok "it gives an event" has_event missing "No such file or directory"
until_ok "no process has a mount left" not has_client_mount
ok "the password is neither stored nor logged" not shows_password
if [ "${failed:?}" != 0 ]; then
  stead operator api /v1/allocations | grep -o '"DisplayMessage":"[^"]*"'
  dmesg | tail -n 20
fi
finish
