# shellcheck shell=bash
# A cluster whose agents run `stead` or `stead-before`. Agent N is named aN, and has the address 192.168.77.1N.
set -eE
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
trap '[ $? = 0 ] || tail -n 12 "$WORK"/a?.log >&2' EXIT

stop() {
  local pid
  pid=$(<"$WORK/$1.pid")
  kill "$pid"
  eventually test ! -e "/proc/$pid"
}

# start N PROGRAM [FLAG…]
start() {
  "$2" agent -config "$WORK/a$1.hcl" "${@:3}" >>"$WORK/a$1.log" 2>&1 &
  echo $! >"$WORK/a$1.pid"
}

# add N PROGRAM server|client
add() {
  local ip=192.168.77.1$1
  ip address add "$ip/24" dev eth0
  cat >"$WORK/a$1.hcl" <<END
name      = "a$1"
data_dir  = "$WORK/a$1"
bind_addr = "$ip"
addresses { http = "127.0.0.1" }
ports { http = 500$1 }
tls { rpc = true }
server { enabled = $([ "$3" = server ] && echo true || echo false) }
client {
  enabled           = $([ "$3" = client ] && echo true || echo false)
  cgroup_parent     = "${WORK##*/}"
  cpu_total_compute = 20000
}
END
  if [ "$1" = 1 ]; then
    start 1 "$2"
    eventually test -s "$WORK/a1/server/management.token"
    STEAD_TOKEN=$(<"$WORK/a1/server/management.token")
    eventually runs 1 "$2" 2>/dev/null
  else
    start "$1" "$2" -join 192.168.77.11 -join-token "$(echo '{}' | stead operator api -X PUT /v1/operator/join-token | jq -er .Token)"
  fi
}

tag() { stead operator api /v1/agent/members | jq -r ".Members[] | select(.Name | startswith(\"a$1\")) | .Tags.$2"; }
runs() { prints "^$("$2" version | sed -n '1s/^stead v//p')\$" tag "$1" revision; }
lead() { eventually stead operator raft transfer-leadership -peer-id "$(tag "$1" id)"; }

# Restarts a server with another program: switch N PROGRAM [FLAG…].
switch() {
  stop "a$1"
  start "$@"
  eventually runs "$@" 2>/dev/null
}

# refused PATTERN COMMAND…
refused() {
  local output
  if output=$("${@:2}" 2>&1) || ! grep -qE -- "$1" <<<"${output//$'\n'/ }"; then
    echo "expected \`${*:2}\` to fail with /$1/: $output" >&2
    return 1
  fi
  echo "$output"
}

# submit NAME [KEY=VALUE…]: registers a job with this meta.
submit() {
  stead job run -detach - <<END
job "$1" {
  meta {
    $(for pair in "${@:2}"; do echo "${pair%=*} = \"${pair#*=}\""; done)
  }
  group "app" {
    task "main" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image         = "bb:1"
        args          = ["sleep", "600"]
        volume_driver = "local"
        volumes       = ["$1:/data"]
      }
    }
  }
}
END
}

# The harness has started a single agent.
stop agent
export STEAD_ADDR=http://127.0.0.1:5001 STEAD_TOKEN=
