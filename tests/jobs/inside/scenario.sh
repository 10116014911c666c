#!/usr/bin/env bash
# Runs one job with each driver through its life, and prints "DRIVER STEP KIND NAME VALUE" for everything that its task sees.
# timeout: 900
# agent: plugin "raw_exec" {
# agent:   config { enabled = true }
# agent: }
# agent: client {
# agent:   host_volume "shared" { path = "/run/volume" }
# agent: }
set -eo pipefail
cp "$(dirname "$0")"/* .
drivers=(docker exec java raw_exec)
declare -A alloc config=(
  [docker]='image = "site:RELEASE"\nports = ["http"]\nvolumes = ["conf:/conf"]\nargs = ["sh", "/local/task.sh", "main"]'
  [exec]='command = "/bin/sh"\nargs = ["local/task.sh", "main"]'
  [java]='class = "Main"\nclass_path = "site"\njvm_options = ["-Xshare:off", "-XX:TieredStopAtLevel=1"]'
)
config[raw_exec]=${config[exec]}
cli() { "$ENGINE" "$@" >&2; }
api() { curl -fsS "http://127.0.0.1:4646/v1/$1"; }
data() { echo "$WORK/data/alloc/${alloc[$1]}/alloc/data"; }
each() { for driver in "${drivers[@]}"; do "$@" "$driver"; done; }

submit() {
  sed "s/DRIVER/$2/; s|CONFIG|${config[$2]/RELEASE/$1}|" job.hcl >"$2.hcl"
  cli job run -detach -var "driver=$2" -var "release=$1" "$2.hcl"
}

is_up() {
  alloc[$1]=$(api "job/$1/allocations" | jq -er 'map(select(.DesiredStatus == "run" and .DeploymentStatus.Healthy != false))[0].ID') &&
    ls "$(data "$1")"/up-{main,worker,shipper} &>/dev/null
}

report() {
  eventually is_up "$2"
  local id=${alloc[$2]} port
  port=$(api "allocation/$id" | jq '.AllocatedResources.Shared.Ports[0].Value')
  sed -E "s|$WORK|WORK|g; s/$id|${id:0:8}/ALLOC/g; s/\b$port\b/PORT/g; s/ [0-9a-f]{12}$/ ID/; s/^/$2 $1 /" "$(data "$2")/seen" | sort -u
  rm "$(data "$2")"/up-*
}

# Prints the events since the last call, once $2 is among them.
events() {
  eventually grep -q "$2" "$(data "$3")/events"
  echo "$3 $1 events order $(xargs <"$(data "$3")/events")"
  : >"$(data "$3")/events"
}

on_alloc() { cli alloc "${@:1:$#-1}" "${alloc[${!#}]}"; }

# Reads the files in the running task, after their variable has changed.
reread() {
  local root=/proc/self/cwd path
  for path in conf/app.conf eula.txt etc/app/app.conf; do
    eventually grep -q second "$(data "$1")/../../main/$path"
    echo "$1 render content $path $("$ENGINE" alloc exec -i=false -task main "${alloc[$1]}" /bin/cat "$root/$path" 2>/dev/null || true)"
  done
}

mkdir -p site image/www
for release in 1 2; do
  echo "release $release" >image/www/page
  image "site:$release" '{"Volumes": {"/www": {}}}' image
done
echo artifact >site/page
javac -d site Main.java
tar -C site -czf site.tar.gz page Main.class
busybox httpd -p 127.0.0.1:8000
touch /run/volume/mark
chmod 666 /run/volume/mark
eventually cli var put nomad/jobs text=first

each submit 1
each report run
each events run setup:ran
each on_alloc signal -s SIGHUP -task main
each events signal main:HUP
cli var put -force nomad/jobs text=second
each reread

each submit 2
each events update cleanup:ran
each report update
each events updated setup:ran

each on_alloc restart -all-tasks
each report restart
each events restart setup:ran

cli node drain -self -enable -detach -yes
each events drain cleanup:ran
cli node drain -self -disable -yes
cli node eligibility -self -enable
each report drain

each cli job stop -detach
each events stop cleanup:ran
