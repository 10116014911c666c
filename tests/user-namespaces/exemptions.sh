# shellcheck shell=bash source-path=SCRIPTDIR
# Exactly the services that the plan or `up` names have the host's users.
# shellcheck disable=SC2016,SC2119 # literal patterns; the arguments of `up` are optional
# shellcheck source=functions.sh
. "$HARNESS/../user-namespaces/functions.sh"

# ramfs has no idmapped mounts.
mkdir ram
mount -t ramfs ram ram
project '' plain: 'device: devices: [/dev/zero:/dev/other]' 'kept: userns_mode: "keep-id:uid=7,gid=8"' \
  'joined: network_mode: "service:plain", pid: "service:plain", ipc: "service:plain"' \
  'privileged: privileged: true' 'network: network_mode: host' 'pid: pid: host' 'ipc: ipc: host' \
  'capability: cap_add: [SYS_NICE]' 'chosen: userns_mode: host' 'peer: pid: "service:chosen"' \
  'behind: network_mode: "service:capability"' 'ram: volumes: [./ram:/data]'
up --dry-run
printed '^  .privileged. runs without a user namespace, because it is privileged'
jq -Rs '{Edit: {SetFiles: {"compose.yaml": .}}}' compose.yaml | stead operator api -X PUT '/v1/changes/plan?job=demo' >plan.json
up
for service in privileged network pid ipc capability chosen peer; do
  printed ".$service. runs without a user namespace, because"
  grep -q ".$service. runs without a user namespace, because" plan.json
  has_host_users $service
done
printed '.ram. started without a user namespace'
has_host_users ram
[ "$(printed ' without a user namespace' | wc -l)" = 8 ]
for service in plain device kept joined behind; do is_remapped $service; done
prints '^uid=7 gid=8' compose exec -T kept id
for service in joined behind peer; do
  prints "^ *0 +$(root_of $service) " compose run -T --rm $service cat /proc/self/uid_map
done
compose down

project '' 'a: userns_mode: "auto:uidmapping=0:1000:1"'
refused 'set `user`' up
project 'x-stead-user-namespace: required' 'ram: volumes: [./ram:/data]'
refused 'user namespace' up
stead job inspect demo >job.json
grep -F '${attr.stead.user_namespaces}' job.json
jq '.Job.Meta.stead_user_namespace = "yes"' job.json | refused 'invalid meta' stead job run -json -
