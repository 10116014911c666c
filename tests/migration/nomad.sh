# shellcheck shell=bash source-path=SCRIPTDIR
# programs: nomad
. "$(dirname "$0")/functions.sh"

# A query with the index 0 would not block.
for list in allocations evaluations jobs vault/mounts vault/grants consul/external; do
  prints '^x-nomad-index: [1-9]' curl -si "$STEAD_ADDR/v1/$list"
done

cat >nomad.hcl <<END
data_dir = "$PWD/nomad"
bind_addr = "127.0.0.1"
disable_update_check = true
ports { http = 5646, rpc = 5647, serf = 5648 }
advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }
server { enabled = true, bootstrap_expect = 1 }
consul { auto_advertise = false, server_auto_join = false, client_auto_join = false }
telemetry { prometheus_metrics = true }
END
nomad agent -config nomad.hcl >nomad.log &
from=http://127.0.0.1:5646
eventually prints kid curl -s $from/.well-known/jwks.json
exits 0 stead import nomad -from $from -yes
said ', 0 left out'
exits 0 stead import nomad -from $from -agent-config
said '# Nomad sets telemetry'

put $from/v1/namespace/media '{"Name": "media"}'
put $from/v1/jobs '{"Job": {"ID": "plugin", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "docker",
  "Config": {"image": "bb:1", "privileged": true}, "CSIPluginConfig": {"ID": "nfs", "Type": "node", "MountDir": "/csi"}}]}]}}'
volume() {
  put "$from/v1/volume/csi/new?namespace=media" "$(jq '{Volumes: [{Name: .ID, Namespace: "media", PluginID: "nfs",
    RequestedCapabilities: [{AccessMode: "single-node-writer", AttachmentMode: "file-system"}]} + .]}' <<<"$1")"
}
volume '{"ID": "films[0]", "ExternalID": "vol-1", "Context": {"share": "/films"}, "Parameters": {"tier": "slow"},
  "Secrets": {"password": "hunter2"}, "MountOptions": {"FSType": "xfs"},
  "RequestedTopologies": {"Required": [{"Segments": {"zone": "a"}}]}}'
exits 0 stead import nomad -from $from -yes
said 'secrets of CSI volumes (1): "media/films[0]"'
said '3 written, 1 unchanged, 1 left out'
describe() {
  curl -fsS "$1/v1/volume/csi/films%5B0%5D?namespace=media" |
    jq -S '{ExternalID, PluginID, Context, Parameters, Topologies, RequestedCapabilities, Type: .MountOptions.FSType}'
}
same "$(describe $from)" "$(describe "$STEAD_ADDR")"

volume '{"ID": "music", "ExternalID": "vol-2", "MountOptions": {"MountFlags": ["noatime"]}}'
exits 2 stead import nomad -from $from -yes
said 'Fail CSI mount flags media/music'
said '1 written, 4 unchanged, 3 left out'

# stead's CLI works against Nomad.
on_nomad() { STEAD_ADDR=$from stead "$@"; }
exits 0 on_nomad namespace apply -description Films media
prints Films curl -s $from/v1/namespace/media
# This Nomad has no client, so it accepts the method and then finds no node.
exits 1 on_nomad node meta apply rack=a
said 'No local Node'
exits 0 on_nomad operator snapshot save nomad.snap
exits 0 nomad operator snapshot inspect nomad.snap
exits 1 on_nomad operator snapshot save -redact redacted.snap
[ ! -e redacted.snap ]

# Nomad's CLI purges a job during its deployment, which stays active because nothing can be placed.
put "$STEAD_ADDR/v1/jobs" '{"Job": {"ID": "rolling", "Constraints": [{"LTarget": "a", "Operand": "=", "RTarget": "b"}],
  "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "exec", "Config": {"command": "/bin/true"}}]}]}}'
eventually prints running curl -s "$STEAD_ADDR/v1/job/rolling/deployment"
exits 0 nomad job stop -address "$STEAD_ADDR" -purge rolling
