# shellcheck shell=bash disable=SC2016
# The keys for a container's process, privileges, namespaces and limits.
image app:1 '{"Entrypoint": ["echo", "entry"], "Cmd": ["cmd"], "Env": ["PATH=/bin", "A=image", "B=image", "D=image"]}'
printf 'B=file\nC="two words"\n' >app.env
echo from=file >app.labels
cat >compose.yaml <<'END'
x-base: &base {image: "bb:1", command: sleep 999, stop_grace_period: 1s}
services:
  plain: {<<: *base, ipc: shareable, pull_policy: missing}
  set:
    <<: *base
    image: app:1
    entrypoint: []
    hostname: web
    domainname: example.test
    user: "1000:2000"
    group_add: [nogroup, "44"]
    working_dir: /new/dir
    env_file: app.env
    environment: {C: own, a.b-c: dotted, EMPTY: ""}
    labels: {own: label}
    label_file: app.labels
    tty: true
    stdin_open: true
    read_only: true
    cap_drop: [ALL]
    cap_add: [SYS_NICE]
    security_opt: [no-new-privileges]
    sysctls: {net.core.somaxconn: 77, kernel.msgmax: 9000}
    ulimits: {nofile: {soft: 100, hard: 200}}
    shm_size: 8m
    oom_score_adj: 300
    pull_policy: never
    logging: {options: {max-size: 1g, max-file: "1000"}}
  limited:
    <<: *base
    command: sleep 998
    init: true
    mem_limit: 64m
    memswap_limit: 96m
    cpus: 0.5
    cpuset: "0"
    pids_limit: 50
    devices: ["/dev/zero:/dev/renamed:r"]
    device_cgroup_rules: ["c 188:* rmw"]
    blkio_config: {device_write_bps: [{path: "${DISK}", rate: 50mb}]}
  joined: {<<: *base, command: sleep 997, pid: "service:plain", ipc: "service:plain"}
  open: {<<: *base, pid: host, ipc: host, uts: host, cgroup: host, userns_mode: host, security_opt: [seccomp=unconfined]}
  args: {image: "app:1", command: [own]}
  entry: {image: "app:1", entrypoint: echo other}
  absent: {image: "absent:1", pull_policy: never, profiles: [absent]}
END
echo "DISK=$(lsblk -dpno NAME | head -n 1)" >.env
status compose up -d
inside() { compose exec -T "$1" sh -c "$2"; }
for service in plain set; do
  echo "# $service"
  inside $service 'id -u; id -G | xargs -n1 | sort -n | xargs; pwd; umask; df -k /dev/shm | awk "END { print \$2 }"
    grep -E "^(CapBnd|CapEff|NoNewPrivs|Seccomp):" /proc/1/status; readlink /proc/1/fd/0; touch /tmp/a; echo "write $?"
    hostname; tr "\0" "\n" </proc/1/environ | grep -v ^NOMAD_ | sort' | sed -E 's/\b[0-9a-f]{12}$/ID/'
done
inside set 'hostname -f; cd /proc/sys; cat kernel/domainname kernel/msgmax net/core/somaxconn ../1/oom_score_adj'
# In an exec, runc sometimes raises the soft limit to the hard one.
inside set 'awk "/^Max open files/ { print \$4 }" /proc/1/limits; ulimit -Hn'
compose ps --format json set | jq -r .Labels | tr , '\n' | grep -E '^(own|from)=' | sort
status compose exec -T plain ping -c 1 set
for service in args entry; do
  eventually prints . compose logs $service
  compose logs --no-log-prefix $service
done

echo '# limits'
pid=$(pgrep -fx 'sleep 998')
cgroup_setting "$pid" memory memory.limit_in_bytes memory.max
cgroup_setting "$pid" memory memory.memsw.limit_in_bytes memory.swap.max | sed 's/^100663296$/33554432/'
cgroup_setting "$pid" cpu cpu.cfs_quota_us cpu.max | cut -d' ' -f1
cgroup_setting "$pid" cpuset cpuset.cpus cpuset.cpus
cgroup_setting "$pid" pids pids.max pids.max
cgroup_setting "$pid" blkio blkio.throttle.write_bps_device io.max | grep -o 52428800
inside limited 'head -c 3 /dev/renamed | wc -c; test "$(pidof sleep)" != 1 && echo init'
for service in limited plain; do
  inside $service '(mknod /dev/serial c 188 250 && cat /dev/serial) 2>&1 | grep -c "not permitted"'
done

echo '# namespaces'
inside plain 'echo shared >/dev/shm/file'
inside joined 'cat /dev/shm/file; xargs -0 </proc/1/cmdline'
for kind in pid ipc uts; do
  link="readlink /proc/self/ns/$kind"
  if [ "$(inside joined "$link")" = "$(inside plain "$link")" ]; then echo "joined $kind"; fi
  if [ "$(inside open "$link")" = "$($link)" ]; then echo "host $kind"; fi
done
inside open 'hostname; grep ^Seccomp: /proc/self/status'
status compose up -d absent
