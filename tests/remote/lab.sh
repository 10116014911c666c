# shellcheck shell=bash
# Creates the network 10.0.0.0/24 and the host `laptop`, and defines the functions of the scenarios.
set -Eeuo pipefail
# Outside the namespaces of run.sh, this would change the links of the host.
[ $$ = 1 ]
trap 'echo "failed at line $LINENO: $BASH_COMMAND" >&2' ERR
. "$REPO/tests/differential/functions.sh"
cd "$WORK"
declare -A hosts

# on HOST COMMAND...
on() {
  local pid=${hosts[$1]}
  nsenter --target "$pid" --mount --net --uts --pid="/proc/$pid/ns/pid_for_children" env -C /root "${@:2}"
}
stead() { on laptop stead "$@"; }
agent_pid() { on "$1" systemctl show -p MainPID --value stead; }
# runs HOST BINARY
runs() { on "$1" cmp "/proc/$(agent_pid "$1")/exe" "$WORK/$2"; }

# exits CODE PATTERN COMMAND...: also leaves the output in the file `output`.
exits() {
  local code=0
  echo "--- ${SECONDS}s: ${*:3}"
  "${@:3}" >output 2>&1 || code=$?
  cat output
  if [ $code != "$1" ] || ! grep -qE -- "$2" output; then
    echo "expected exit code $1 and '$2'; the code is $code" >&2
    exit 1
  fi
}

# follow HEADING [GUIDE]: runs the shell blocks of a section.
follow() {
  local script
  script=$(awk -v heading="## $1" '/^## / { found = $0 == heading } /^```/ { code = /sh$/; next } found && code' \
    "$REPO/docs/guides/${2:-remote-hosts}.md")
  on laptop bash -ec "${script:?}"
}

# Writes a binary that differs from the one under test.
another_build() {
  cp stead "$1"
  echo "$1" >>"$1"
}

# machine NAME NUMBER
machine() {
  mkdir -p "$1"/{bin,home/.ssh,tmp}
  sleep infinity | unshare --mount --net --uts --pid --kill-child --mount-proc \
    bash "$REPO/tests/it/docs/host.sh" "$1" "$WORK/$1" "$WORK/$1/home" >"$1/state" &
  hosts[$1]=$!
  eventually grep -qs ready "$1/state"
  rm "$1/bin/sudo"
  ip link add "port$2" up master wire type veth peer name eth0 netns "${hosts[$1]}"
  on "$1" sh -ec "ip link set lo up; ip link set eth0 up; ip address add 10.0.0.$2/24 dev eth0
    ip route add default via 10.0.0.254; mount -t tmpfs -o noexec none /var/tmp"
}

# server NAME NUMBER [SSHD_OPTION...]: a host without stead. The password of its sudo user `ada` is "it's secret".
server() {
  machine "$1" "$2"
  cp "$REPO/tests/it/docs/systemctl.py" "$1/bin/systemctl"
  cp -r /etc/{pam.d,security} "$1/etc"
  echo 'ada:x:1500:1500::/:/bin/sh' >>"$1/etc/passwd"
  printf 'root:*:20000::::::\nada:%s:20000::::::\n' "$(openssl passwd -6 "it's secret")" >"$1/etc/shadow"
  printf 'Defaults !fqdn, logfile=/run/sudo.log\nada ALL=(ALL) ALL\n' >"$1/etc/sudoers"
  echo 'echo "Welcome to this host"' >"$1/home/.bashrc"
  mkdir "$1/etc/stead"
  printf 'client {\n  cgroup_parent = "%s"\n}\n' "${WORK##*/}-$1" >"$1/etc/stead/lab.hcl"
  on "$1" mkdir /run/sshd
  on "$1" /usr/sbin/sshd -f /dev/null -h "$WORK/key" -E "$WORK/$1/sshd.log" "${@:3}" \
    -o "AuthorizedKeysFile $WORK/key.pub" -o 'StrictModes no' -o 'MaxSessions 1' -o 'DisableForwarding yes'
  eventually grep -q listening "$1/sshd.log"
  printf 'Host %s\n  HostName 10.0.0.%s\n' "$1" "$2" >>laptop/home/.ssh/config
}

ip link add wire up type bridge
machine laptop 100
ln stead laptop/bin
cp "$REPO/tests/remote/terminal.py" .
ssh-keygen -q -t ed25519 -N '' -f key
echo "* $(<key.pub)" >laptop/home/.ssh/known_hosts
echo "IdentityFile $WORK/key" >laptop/home/.ssh/config
