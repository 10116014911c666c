# shellcheck shell=bash source-path=SCRIPTDIR
# A container behaves the same with and without a user namespace.
# shellcheck source=functions.sh
. "$HARNESS/../user-namespaces/functions.sh"

mkdir -p files/{seed,declared,cache,opt} bind/nested other
for dir in seed declared cache opt; do install -m 600 -o 70 -g 200000 /dev/null files/$dir/file; done
chown 70:71 files/{seed,declared}
install -m 4755 /usr/bin/id files/opt/setuid-id
ldd /usr/bin/id | grep -o '/[^ ]*' | xargs cp --parents -t files
image bb:1 '{"Volumes": {"/declared": {}}}' files
mount --bind other bind/nested
install -m 600 -o 33 /dev/null single
export TOKEN=hidden

cat >bind/common.sh <<'END'
id
grep -E '^(Cap|Seccomp:|NoNewPrivs)' /proc/self/status /proc/1/status
cat /proc/self/oom_score_adj
ulimit -n
echo reopened >/dev/stdout
echo reopened >/proc/1/fd/2
stat -L -c '%n %u:%g %a' /proc/self/fd/[012] /proc/1/fd/[012]
chmod o+w /dev/stdin /dev/stdout /dev/stderr /proc/1/fd/[012]
touch /dev/shm/a /dev/mqueue/a /secrets/a /local/a /alloc/a
stat -c '%n %u:%g %a' . / /.dockerenv /dev /dev/null /dev/shm /dev/shm/a /dev/mqueue/a /secrets /secrets/a /local/a \
  /etc/hosts /etc/resolv.conf /etc/hostname /declared /declared/file /opt/file
/opt/setuid-id -u
httpd -p 80
ls /sys/class/net
END
cat >bind/root.sh <<'END'
ping -c 1 127.0.0.1 >/dev/null
ip address add 10.99.0.1/32 dev lo
cat /proc/sys/net/core/somaxconn /proc/sys/kernel/msgmax /run/secrets/token
head -c 1 /dev/other | wc -c
for file in /opt/file /single /etc/hosts /seed/new /cache/new /bind/nested/new; do echo >>$file; done
chown 999999:5 /seed/new /bind/nested/new
rm -r /root && mkdir /root
su nobody -c id
chown 33:33 /dev/stdin /dev/stdout /dev/stderr /proc/1/fd/[12] /dev/other /dev/shm /dev/mqueue /dev/ptmx /cache
stat -c '%n %u:%g %a' /seed /seed/* /cache /cache/* /single /bind/nested/new /run/secrets/token /dev/other
END

observe() {
  project "x-stead-user-namespace: $1
volumes: {seed: {}}
secrets: {token: {environment: TOKEN}}" \
    "root: volumes: [./bind:/bind, ./single:/single, seed:/seed], tmpfs: ['/cache:uid=9,mode=700'], cap_add: [NET_ADMIN],
      sysctls: {net.core.somaxconn: 77, kernel.msgmax: 9999}, ulimits: {nofile: 777}, oom_score_adj: 7,
      devices: [/dev/zero:/dev/other], secrets: [{source: token, uid: '33', mode: 0400}], working_dir: /new/dir" \
    "user: volumes: ['./bind:/bind:ro'], user: '70:71', group_add: ['200000'], init: true, tty: true, read_only: true,
      healthcheck: {test: [CMD, cat, /opt/file], interval: 1s}" \
    "peer: pid: 'service:root', ipc: 'service:root', cap_add: [SYS_PTRACE]"
  up --wait >&2
  for service in root user peer; do "$2" $service; done
  for service in root user; do compose exec -T $service sh -e /bind/common.sh; done
  compose exec -T root sh -e /bind/root.sh
  compose exec -T -u 33:34 root sh -ec 'id; cat /run/secrets/token'
  compose exec -T user stat -L -c '%u:%g %a' /proc/1/fd/0
  compose exec -d root sh -c 'chmod 666 /dev/stdout && echo && touch /tmp/detached'
  eventually compose exec -T root test -e /tmp/detached
  compose exec -T peer stat -c '%n %u:%g' /dev/shm/a /proc/1/root/single
  compose cp -a single root:/tmp/copied >&2
  compose restart root >&2
  "$2" root
  compose exec -T root stat -c '%n %u:%g %s' /tmp/copied /opt/file /run/secrets/token
  compose cp root:/seed - | tar --numeric-owner -tv | awk '{ print $2, $6 }' | sort
  stat -c '%n %u:%g' single other/new
  # Nothing on disk has an ID of the range, except the FIFOs of the output.
  [ -z "$(find . "$WORK/data" -xdev \( -name oci -o -name secrets -o -type p \) -prune -o -uid +1048575 -print)" ]
  compose down -v >&2
  : >single
}

observe off has_host_users >without
observe required is_remapped >with
cat with
diff without with
