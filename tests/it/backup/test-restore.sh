# shellcheck shell=bash source-path=SCRIPTDIR
# A test restore leaves room on the disk of the data, and no copy stays behind.
# shellcheck source=../../catalog/functions.sh
. "$HARNESS/../catalog/functions.sh"

start_test() { curl -sf -X PUT "$STEAD_ADDR/v1/backup/test-restore"; }
result() { curl -sf "$STEAD_ADDR/v1/checklist" | jq -ce '.TestRestore | select(.Finished > 0)'; }
copies() { find disk -mindepth 2 -maxdepth 3 -not -path 'disk/data/*'; }
no_copy() { [ -z "$(copies)" ]; }
test_prints() {
  start_test
  eventually result
  prints "$1" result
  no_copy
}

mkdir disk
mount -t tmpfs -o size=100m,mode=755 none disk
mkdir disk/data
head -c 45M /dev/urandom >disk/data/large
cat >compose.yaml <<'END'
services:
  web: {image: "bb:1", init: true, restart: always, command: sleep 999, volumes: ["./disk/data:/data"]}
END
compose up -d
stead backup init "$WORK/repository"
test_prints '1 volume without a copy'

# The disk fills while the copy is written.
mount -o remount,size=200m disk
pause_in_copy() {
  start_test
  until compgen -G 'disk/.[a-z]*/*/test'; do sleep 0.01; done
  kill -STOP "$(pgrep -n -P "$(<"$WORK/agent.pid")" -f __backup)"
}
pause_in_copy
mount -o remount,size="$(df --output=used disk | tail -n 1 | tr -d ' ')k" disk
eventually result
prints '1 volume without a copy' result
no_copy
mount -o remount,size=200m disk

pause_in_copy
restart_agent KILL
eventually no_copy
eventually prints failed result
test_prints '2 files in 2 volumes'
page=$(curl -sf "$STEAD_ADDR/ui/projects/demo@default")
[[ ${page,,} != *crash* ]]
