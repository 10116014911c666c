# shellcheck shell=bash source-path=SCRIPTDIR
# Each job has a range of its own until it stops, and a container leaves it only for a reason that it cannot cause.
# shellcheck source=functions.sh
. "$HARNESS/../user-namespaces/functions.sh"

has_ranges() { [ "$(grep -c /userns/ranges/ /proc/self/mountinfo)" = "$1" ]; }
in_job() { stead alloc exec -i=false -t=false -job kept "$@"; }
namespace_of() { compose exec -T "$1" readlink /proc/self/ns/user; }

prints 'stead.user_namespaces += true' stead node status -self -verbose
stead var put nomad/jobs/kept word=first
stead job run -detach - <<'END'
job "kept" {
  group "g" {
    task "t" {
      driver      = "podman"
      kill_signal = "SIGKILL"
      config {
        image   = "bb:1"
        args    = ["sleep", "9999"]
        userns  = "keep-id:uid=7,gid=8"
        tmpfs   = ["/root"]
        volumes = [".:/task", "secrets/mounted:/mounted"]
      }
      dynamic "template" {
        for_each = ["dir/replaced", "mounted"]
        content {
          data        = "{{ with nomadVar \"nomad/jobs/kept\" }}{{ .word }}{{ end }}"
          destination = "secrets/${template.value}"
          change_mode = "noop"
          perms       = "600"
          uid         = 7
        }
      }
    }
  }
}
END
eventually prints '^uid=7 gid=8' in_job id
prints '^0:0$' in_job stat -c %u:%g /root
project '' 'a: user: root'
up --wait
[ "$(in_job cat /proc/self/uid_map)" != "$(compose exec -T a cat /proc/self/uid_map)" ]
has_ranges 2
registry=$(awk '$5 ~ "/userns/ranges/" { sub("/ranges/.*", "", $5); print $5; exit }' /proc/self/mountinfo)

restart_agent KILL
stead var put -force nomad/jobs/kept word=second
eventually prints secondsecondsecond in_job cat /secrets/dir/replaced /mounted /task/secrets/mounted
project '' 'a: user: root' b: "high: user: '2000000'"
up --wait
[ "$(namespace_of a)" = "$(namespace_of b)" ]
printed '.high. started without a user namespace.*2000000'
has_host_users high
refused 'ID 2000000 is above' compose exec -T -u 2000000 a id

compose exec -T a sh -c 'echo high:x:2000000:root >>/etc/group'
refused 'changed its user' compose restart a
compose down
eventually has_ranges 1

mkdir other
project '' 'a: volumes: [./data/inner:/inner, ./data:/data]' 'b: volumes: [./data/inner:/inner], userns_mode: host'
up --wait
compose exec -T a sh -c 'mv /data/inner /data/old && ln -s ../other /data/inner'
refused 'a container of this job can write' compose restart a
refused 'a container of this job can write' compose restart b
refused 'a container of this job can write' compose run --rm -T b true
compose down

install -D -o 718322462 /dev/null files/authored
image bb:1 '{}' files
project '' a:
up --wait
printed 'a file in the image.*718322462'
compose exec -T a chown 1 /authored
compose down
stead job stop -detach kept
eventually has_ranges 0

# An I/O error fails the start, also with `auto`.
eventually test ! -e "$registry"
touch "$registry"
refused 'requires a user namespace' compose up -d --wait
rm "$registry"
