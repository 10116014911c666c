# shellcheck shell=bash source-path=SCRIPTDIR disable=SC2016
# The options of containerd's driver take effect, and its tasks have the features of other containers.
# shellcheck source=functions.sh
. "$HARNESS/../drivers/functions.sh"

mkdir -p data fixed image/etc
echo kept >data/index.html
echo 'nameserver 192.168.77.9' >image/etc/resolv.conf
image dns:1 '{}' image
echo '{"defaultAction": "SCMP_ACT_ALLOW",
  "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]}' >profile.json

submit all containerd-driver '
  image              = "dns:1"
  image_pull_timeout = "1m30s"
  entrypoint         = ["httpd", "-f"]
  args               = ["-p", 80]
  cwd                = "/data"
  hostname           = "box"
  host_dns           = false
  extra_hosts        = ["db:192.168.77.8"]
  file_limit         = 777
  pids_limit         = 50
  shm_size           = "8M"
  sysctl             = { "net.core.somaxconn" = "321" }
  readonly_rootfs    = true
  cap_drop           = ["ALL"]
  cap_add            = ["CAP_NET_BIND_SERVICE"]
  devices            = ["/dev/net/tun"]
  seccomp            = true
  seccomp_profile    = "'"$PWD"'/profile.json"
  mounts = [
    { target = "/data", source = "'"$PWD"'/data", options = ["rbind", "rw"] },
    { type = "bind", target = "/fixed", source = "'"$PWD"'/fixed", options = ["rbind", "ro", "noexec"] },
    { type = "tmpfs", target = "/scratch", source = "tmpfs", options = ["size=1m", "strictatime"] },
  ]' 'kill_signal = "SIGKILL"' 'network {
  port "http" {
    static = 8080
    to     = 80
  }
}'
eventually prints kept curl -s 192.168.77.2:8080
shows '^box 777 321$' inside all 'echo $(hostname) $(ulimit -n) $(cat /proc/sys/net/core/somaxconn)'
shows 192.168.77.9 inside all 'cat /etc/resolv.conf'
shows '192.168.77.8\s+db' inside all 'cat /etc/hosts'
shows 'CapBnd:\s+0+400$' inside all 'cat /proc/1/status'
shows '^c' inside all 'ls -l /dev/net/tun'
shows 'No space left' inside all 'mkdir /scratch/a'
for mount in ' / overlay ro' '/fixed \S+ ro,.*noexec' '/scratch .*size=1024k' '/dev/shm .*size=8192k'; do
  shows "$mount" inside all 'cat /proc/mounts'
done
is_restored all data/index.html

sleeper='image = "bb:1"
command = "sleep"
args = ["999"]
'
submit host containerd-driver "$sleeper"$'host_network = true\npid_mode = "host"\nprivileged = true'
eventually prints 192.168.77.2 inside host 'ip address'
shows 'stead agent' inside host 'ps'
submit bridged containerd-driver "$sleeper host_network = true" '' 'network { mode = "bridge" }'
eventually inside bridged 'ip address | grep eth0 && ! ip address | grep 192.168.77.2'

job mapped containerd-driver "$sleeper"
sed -i '1a meta { stead_user_namespace = "required" }' mapped.hcl
stead job run -detach mapped.hcl
eventually prints '^ +0 +[0-9]{10} ' inside mapped 'cat /proc/self/uid_map'

configure 'client { docker_api { enabled = true } }'
submit socket containerd-driver "$sleeper"'mounts = [{ source = "/var/run/docker.sock", target = "/d", options = ["rbind"] }]'
eventually inside socket 'test -S /d'
