#!/usr/bin/env bash
# Scenarios of an upgrade, on a simulated host of packages.rs: upgrade.sh SCENARIO
#
# The installed version is ~/before if it exists, and otherwise this build with a trailing byte.
set -Eeuo pipefail
[ -d /run/lab/host ] || { echo "upgrade.sh runs only on a simulated host" >&2; exit 2; }
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR
set +h
new=/root/.cargo/bin/stead binary=/usr/local/bin/stead unit=/etc/systemd/system/stead.service
snapshots=/var/lib/stead/server/upgrades
export STEAD_UPGRADE_TIMEOUT=20

eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { "$@"; return; }
    sleep 0.3
  done
}

# expect EXIT_CODE TEXT COMMAND...
expect() {
  local code=0
  "${@:3}" >said 2>&1 || code=$?
  cat said
  [ $code = "$1" ] && grep -q "$2" said
}

upgrade() { $new setup -yes; }
agent() { systemctl show -p MainPID --value stead; }
request() { curl -fsSk -m 20 --resolve web.internal:443:127.0.0.1 https://web.internal/; }

# The binary $1 is installed and runs, and nothing of the upgrade is left.
runs() {
  cmp "$1" $binary
  [ "/proc/$(agent)/exe" -ef $binary ]
  [ -z "$(find /etc /usr/bin /usr/local/bin /usr/lib/systemd -name '.*.previous' -o -name 'zz-stead-upgrade*')" ]
}

# Runs the shell code $1 before each start of any binary but the old one.
inject() {
  mkdir -p /etc/systemd/system/stead.service.d
  printf '[Service]\nExecStart=\nExecStart=/bin/bash /root/agent.sh\n' >/etc/systemd/system/stead.service.d/fault.conf
  echo "cmp -s $binary /root/old || { $1; }; exec $binary agent -config /etc/stead" >agent.sh
}

install_old() {
  ./old setup -yes "$@"
  echo '# The previous unit' >>$unit
}

start_app() {
  cat >web.hcl <<'END'
job "web" {
  group "g" {
    network {
      port "http" {}
    }
    service {
      name     = "web"
      port     = "http"
      provider = "nomad"
      tags     = ["ingress=web.internal"]
    }
    task "t" {
      driver = "exec"
      meta { stead_backup_dump = "sleep 600" }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo hi >/local/index.html; exec busybox httpd -f -p $NOMAD_PORT_http -h /local"]
      }
    }
  }
}
END
  stead job run -detach web.hcl
  eventually request
}

# Sends requests over new and reused connections, with HTTP/1.1 and HTTP/2.
start_load() {
  task=$(pgrep -of '^busybox httpd') clients=()
  for protocol in --http1.1 --http2; do
    while [ ! -e stop ]; do
      curl -sk $protocol -m 20 --rate 30/s --resolve web.internal:443:127.0.0.1 -o /dev/null \
        -w '%{http_code} %{exitcode}\n' 'https://web.internal/?[1-15]' || true
    done >>responses &
    clients+=($!)
  done
}

check_load() {
  touch stop
  wait "${clients[@]}"
  sort responses | uniq -c
  [ "$(sort -u responses)" = "200 0" ]
  [ "$(pgrep -of '^busybox httpd')" = "$task" ]
}

# Starts an upgrade in its own process group, and returns when its agent has accepted a write.
start_upgrade() {
  local before
  before=$(agent)
  setsid env --default-signal $new setup -yes >background 2>&1 &
  setup=$!
  eventually test ! -e "/proc/$before"
  eventually stead var put -force written by=new
}

scenario_crashes() {
  install_old
  start_app
  start_load
  inject 'exit 1'
  expect 3 'was undone' upgrade
  runs old
  grep 'The previous unit' $unit
  { $new doctor || true; } | grep 'upgrade was undone: .*failed to restart'

  inject :
  proxy=$(pgrep -nf __ingress)
  start_upgrade
  eventually test ! -e "/proc/$proxy"
  kill -KILL "$(agent)"
  wait "$setup" || [ $? = 3 ]
  grep 'started, and then exited' background
  runs old
  [ "$(stead var get -item by written)" = new ]

  upgrade
  runs $new
  [ ! -e /var/lib/stead-upgrade ]
  check_load
  [ "$(stat -c %a $snapshots $snapshots/* | xargs)" = "700 600 600 600" ]
  saved=("$snapshots"/*)
  stead operator snapshot restore "${saved[0]}"
  expect 1 'not found' stead var get written
  stead setup -yes -remove -purge
  [ ! -e /var/lib/stead ]
}

scenario_hangs() {
  install_old
  start_app
  start_load
  inject 'trap "" TERM; exec sleep 600'
  expect 3 'did not restart in 20 s' upgrade
  runs old
  # The agent runs, but cannot execute its binary as a proxy.
  inject "(until [ /proc/\$\$/exe -ef $binary ]; do sleep 0.01; done; chmod a-x $binary) & :"
  expect 3 'ingress proxy failed' upgrade
  runs old
  check_load
  inject 'exec sleep 600'
  mkdir /run/stead-fence-allocation
  STEAD_UPGRADE_TIMEOUT='' expect 3 'did not restart in 8 s' upgrade
}

scenario_interruptions() {
  install_old
  start_app
  start_upgrade
  kill -KILL "$setup"
  { $new doctor || true; } | grep 'was interrupted'
  systemctl restart stead
  runs old
  grep 'The previous unit' $unit
  [ "$(stead var get -item by written)" = new ]

  start_upgrade
  kill -KILL "$setup"
  start_upgrade
  # Its route and the proxy disappear, which is no fault of the new version.
  stead job stop -detach web
  expect 1 'another setup' upgrade
  for signal in HUP INT TERM; do kill -$signal -- "-$setup"; done
  wait "$setup"
  runs $new

  # A version that has stayed in use is not replaced by a later restart.
  install old $binary
  start_upgrade
  kill -KILL "$setup"
  touch -d '-1 day' /var/lib/stead-upgrade/trial/end
  systemctl restart stead
  runs $new
}

scenario_refusals() {
  install_old
  start_app
  before=$(agent)
  STEAD_UPGRADE_TIMEOUT=soon expect 1 'invalid STEAD_UPGRADE_TIMEOUT' upgrade
  for dir in $snapshots /var/lib/stead-upgrade; do
    mkdir -p "$dir"
    mount -t tmpfs -o size=4k full "$dir"
    echo >"$dir/filler"
    expect 1 'No space left' upgrade
    umount "$dir"
    runs old
  done
  mv $binary $binary.real
  printf '#!/bin/sh\necho stead v99.0.0\n' | install /dev/stdin $binary
  expect 1 'older than the installed 99.0.0' upgrade
  mv $binary.real $binary

  stead backup init -no-backup /srv/backups
  stead backup run >/dev/null 2>&1 &
  eventually pgrep -f '^sleep 600'
  STEAD_UPGRADE_TIMEOUT=3 expect 1 'backup .* is in progress' upgrade
  [ "$(agent)" = "$before" ]
  STEAD_UPGRADE_FORCE=1 expect 0 'warning: backup' upgrade
  runs $new
}

scenario_repair() {
  install_old
  stead var put kept a=b
  kill -STOP "$(agent)"
  expect 0 'Saved .*\.files' upgrade
  runs $new

  printf '#!/bin/sh\nexit 1\n' | install /dev/stdin $binary
  expect 1 failed systemctl restart stead
  inject 'exit 1'
  for _ in 1 2 3 4; do expect 4 'not healthy either' upgrade; done
  inject :
  upgrade
  runs $new
  saved=("$snapshots"/*)
  [ ${#saved[@]} = 4 ]

  stead var purge kept
  systemctl stop stead
  mv /var/lib/stead/server/*.db* /srv
  cp "${saved[0]}"/* /var/lib/stead/server
  systemctl start stead
  eventually stead var get kept
}

# package NAME BINARY
package() {
  install "$2" tree/usr/bin/stead
  dpkg-deb -Znone -b tree "$1.deb"
}

scenario_package() {
  binary=/usr/bin/stead
  dpkg-deb -R stead_*.deb tree
  package old old
  package new $new
  head -c 4096 $new >truncated
  echo '# The broken unit' >>tree/usr/lib/systemd/system/stead.service
  package broken truncated
  dpkg -i old.deb
  start_app
  start_load
  before=$(agent)
  expect 1 'cannot run' dpkg -i broken.deb
  runs old
  expect 1 0 grep -c 'The broken unit' /usr/lib/systemd/system/stead.service
  expect 0 'still the previous version' dpkg --configure -a
  echo 'client {' >/etc/stead/typo.hcl
  expect 1 'rejects the configuration' dpkg -i new.deb
  rm /etc/stead/typo.hcl
  [ "$(agent)" = "$before" ]
  inject 'exit 1'
  expect 1 'runs again' dpkg --configure -a
  runs old

  # The new agent does not start before the snapshot.
  inject :
  dpkg --unpack new.deb
  expect 1 failed systemctl restart stead
  # A reboot empties /run.
  systemctl stop stead
  rm /run/stead-upgrade.staged
  systemctl start stead
  runs old
  expect 0 Saved dpkg --configure -a
  runs $new
  check_load
  dpkg -P stead
  [ -z "$(find /usr/bin -name '.stead*')" ]
  [ ! -e /var/lib/stead-upgrade ]
}

# The running agent knows a middleware that the new one lacks. Like 0.3.0, it therefore serves the domain.
scenario_closing() {
  local traefik='"traefik.enable=true", "traefik.http.routers.a.middlewares=gate@file"'
  printf 'ingress {\n  middleware "gate" {\n    compress {}\n  }\n}\n' >gate.hcl
  install_old
  cp gate.hcl /etc/stead
  systemctl restart stead
  eventually stead var put -force probe k=v
  start_app
  sed "s/web/wiki/; s/internal\"/&, $traefik/" web.hcl | stead job run -detach -
  local wiki=(curl -fsSk -m 20 --resolve wiki.internal:443:127.0.0.1 https://wiki.internal/)
  eventually "${wiki[@]}"
  expect 0 snapshot $new setup -dry-run
  [[ $(<said) != *warning* ]]

  rm /etc/stead/gate.hcl
  expect 0 'closes wiki.internal .*unknown middleware "gate".*ingress.public' $new setup -dry-run
  [[ $(<said) != *web.internal* ]]
  expect 0 Replaced upgrade
  [[ $(<said) == *'closes wiki.internal'*Saved* ]]
  runs $new
  request
  expect 22 503 "${wiki[@]}"

  # The next upgrade closes nothing.
  install $new next
  echo next >>next
  expect 0 snapshot ./next setup -dry-run
  [[ $(<said) != *warning* ]]
}

scenario_client() {
  install_old -join 10.0.0.1 -token "$(<.token)"
  eventually stead check
  inject 'ip route add blackhole 10.0.0.1'
  sed -i '1i ip route del blackhole 10.0.0.1' agent.sh
  expect 3 'reaches no leader' upgrade
  runs old
  # Without a server before the upgrade, none is needed after it.
  rm /etc/systemd/system/stead.service.d/fault.conf
  ip route add blackhole 10.0.0.1
  systemctl restart stead
  upgrade
  runs $new
  [ ! -e $snapshots ]
}

scenario_leaderless() {
  install old $binary
  eventually expect 1 'No cluster leader' stead var put -force probe k=v
  expect 0 'Saved .*\.snap' upgrade
  runs $new
}

if [ -e before ]; then install before old; else install $new old && echo >>old; fi
"scenario_$1"
