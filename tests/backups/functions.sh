# shellcheck shell=bash source-path=SCRIPTDIR
# Functions of the scenarios about backups, which tests/differential/run.sh runs.
# shellcheck source=../catalog/functions.sh
. "$HARNESS/../catalog/functions.sh"

# Starts a project with one idle service, which has these further keys: app NAME KEYS [TOP-LEVEL KEYS]
app() {
  mkdir -p "$1"
  cat >"$1/compose.yaml" <<END
x-base: &base {image: "bb:1", command: sleep 9999, network_mode: none, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}
services: {app: {<<: *base, $2}}
${3:-}
END
  compose -f "$1/compose.yaml" up
}

inside() { compose -p "$1" exec -T app sh -ec "$2"; }

# Runs a command with its output in the file `said`, and fails unless it has this exit code.
exits() {
  local code=0
  "${@:2}" >said 2>&1 || code=$?
  cat said
  [ "$code" = "$1" ]
}
said() { grep -qE -- "$1" said; }
not_said() { ! grep -iE -- "$1" said; }

# Mounts a new ext4 file system: disk SIZE DIRECTORY
disk() {
  local file
  file=$(mktemp)
  truncate -s "$1" "$file"
  mkfs.ext4 -q -m0 "$file"
  mkdir -p "$2"
  mount -o loop "$file" "$2"
}
free_mb() { df -m --output=avail "$1" | tail -n 1; }

# Sets up backups to a file system of their own, without a schedule.
init_backups() {
  mkdir "$WORK/target"
  mount -t tmpfs target "$WORK/target"
  stead backup init -no-backup -schedule off "$WORK/target/repository"
  stead backup configure -prune-schedule off -keep-last 1 -keep-daily 0 -keep-weekly 0 -keep-monthly 0
  stead backup key >"$WORK/key"
}
newest_backup() { stead backup list -json | jq -r '.[0].ID'; }

# Adds a channel, without which the agent records no alerts.
init_alerts() {
  mkdir -p "$WORK/hook/cgi-bin"
  printf '#!/bin/sh\nhead -c "%s" >/dev/null; echo Content-Length: 0; echo\n' "\$CONTENT_LENGTH" | install /dev/stdin "$WORK/hook/cgi-bin/hook"
  busybox httpd -p 127.0.0.1:5001 -h "$WORK/hook"
  stead alert add webhook http://127.0.0.1:5001/cgi-bin/hook
}

# Prints the titles of all alerts so far, except for applied updates and for the disks of the test's host.
alerts() {
  curl -s "$STEAD_ADDR/v1/alerts" |
    jq -r '(.Active + .Recent)[] | select(.Event != "update-applied" and (.Subject | startswith("disk ") | not)) | .Title'
}

# Ends the agent and its tasks, and deletes its data.
lose_host() {
  local pid dir
  pid=$(<"$WORK/agent.pid")
  kill "$pid"
  eventually test ! -e "/proc/$pid"
  stead agent -config "$WORK/agent.hcl" -config "$WORK/scenario.hcl" -end-tasks
  rm -rf "$WORK/data"
  for dir in /etc /var/lib; do
    mkdir -p "$WORK/target/upper$dir" "$WORK/target/work$dir"
    mount -t overlay overlay -o "lowerdir=$dir,upperdir=$WORK/target/upper$dir,workdir=$WORK/target/work$dir" $dir
  done
  rm -rf /etc/stead /var/lib/stead
}
rebuild() { stead backup restore -all -yes -key-file "$WORK/key" "$@" "$WORK/target/repository"; }

# Runs the test restore, and prints its result.
test_restore() {
  curl -sf -X PUT "$STEAD_ADDR/v1/backup/test-restore" >&2
  until curl -sf "$STEAD_ADDR/v1/checklist" | jq -ce '.TestRestore | select(.Finished > 0)'; do sleep 1; done
}
