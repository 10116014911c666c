# shellcheck shell=bash source-path=SCRIPTDIR
# One command moves the projects of stacks/ from Docker to a new installation of stead. transcript.txt holds throughout.
set -eEuo pipefail
. "$(dirname "$0")/functions.sh"
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
trap '[ $? = 0 ] || tail -n 30 "$WORK"/*.log >&2' EXIT

settings() { find "$WORK"/disk/{etc/stead,opt/stacks} \( -name data -o -name logs \) -prune -o -type f -exec sha256sum {} + | sort; }

step 'Docker runs the homelab'
engine=docker-compose
set_up
eventually responses_match

step 'The installation and a dry run change nothing'
install_stead
start_stead
before=$(settings)
on_host stead import docker -all -dry-run
responses_match

step 'The homelab works as soon as the import returns'
engine='stead compose'
on_host stead import docker -all -yes
responses_match
diff /dev/null <(on_host docker ps --quiet)
diff <(echo "$before") <(settings)

step 'A reboot with Docker still installed'
cut_power
boot
start_docker
start_stead
eventually responses_match
diff /dev/null <(on_host docker ps --quiet)

step 'A reboot without Docker and its data'
cut_power
rm -r "$WORK/disk/var/lib/docker"
boot
start_stead
eventually responses_match

step 'A restart of the agent, and both reboots, need no repair of the network'
agent=$(pgrep --oldest --full '^stead agent')
kill "$agent"
eventually test ! -e "/proc/$agent"
start_stead
eventually responses_match
diff /dev/null <(grep -E ' (WARN|ERROR) stead_network' "$WORK/agent.log")

step 'An Operator changes an app on the shared networks, but not one with a grant'
on_host stead user invite -role operator
token=$(on_host stead acl token create -policy stead-operator -policy stead-viewer -json | jq -er .SecretID)
on_host sed -i 's/^    environment:/&\n      - EDITED=1/' /opt/stacks/wiki/compose.yaml
STEAD_TOKEN=$token compose wiki up --detach >"$WORK/operator.log" 2>&1
diff /dev/null <(grep -i warning "$WORK/operator.log")
STEAD_TOKEN=$token compose dhcp up --detach >"$WORK/operator.log" 2>&1 && exit 1
grep 'needs the role Admin' "$WORK/operator.log"
eventually responses_match

step 'A rebuild from a backup, on an empty disk'
on_host stead backup init "$WORK/repository" >"$WORK/backup.log" 2>&1
diff /dev/null <(grep 'not covered' "$WORK/backup.log")
grep -oE '([0-9A-Z]{4}-){7}[0-9A-Z]{4}' "$WORK/backup.log" >"$WORK/key"
cut_power
rm -r "$WORK/disk"
boot
on_host stead backup restore -all -yes -key-file "$WORK/key" "$WORK/repository"
start_stead
eventually responses_match

step 'The backup container reads the data that the wiki writes now'
as_ada --fail --data second 'https://wiki.home.test/cgi-bin/entries?second'
prints wiki/second back_up
