#!/usr/bin/env bash
# Starts Consul, Vault and Nomad on a simulated host, fills them with data, and runs the jobs in jobs/. Writes their
# addresses and tokens to ~/old.env. `systemctl` of the simulated host runs the scripts in ~/units.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
mkdir -p ~/units ~/state ~/volume
cd ~
cat >old.env <<'END'
export CHECKPOINT_DISABLE=1
export NOMAD_ADDR=http://127.0.0.1:4646 NOMAD_TOKEN=11111111-1111-1111-1111-111111111111
export CONSUL_HTTP_ADDR=127.0.0.1:8500 CONSUL_HTTP_TOKEN=consul-master-token
export VAULT_ADDR=http://127.0.0.1:8200
END
# shellcheck source=/dev/null
. old.env

unit() { echo "PATH=$PATH exec ${*:2}" >"units/$1"; systemctl enable --now "$1"; }
await() { for _ in {1..1200}; do "$@" >/dev/null 2>&1 && return; sleep 0.05; done; "$@"; }
# The three CLIs take long to start, so curl sends most requests.
request() { curl -fsS --noproxy '*' -X "$1" -H "$2" "$3" ${4+--data-binary "$4"}; }
to_consul() { request "$1" "X-Consul-Token: $CONSUL_HTTP_TOKEN" "http://$CONSUL_HTTP_ADDR/v1/$2" "${@:3}"; }
to_vault() { request "$1" "X-Vault-Token: ${VAULT_TOKEN-}" "$VAULT_ADDR/v1/$2" "${@:3}"; }
to_nomad() { request "$1" "X-Nomad-Token: $NOMAD_TOKEN" "$NOMAD_ADDR/v1/$2" "${@:3}"; }
has() { "${@:2}" | grep -q "$1"; }

cat >consul.hcl <<END
server = true
bootstrap = true
bind_addr = "127.0.0.1"
node_name = "$HOSTNAME"
data_dir = "$HOME/state/consul"
disable_update_check = true
performance { raft_multiplier = 1 }
primary_datacenter = "dc1"
acl { enabled = true, default_policy = "deny", tokens { master = "$CONSUL_HTTP_TOKEN", agent = "$CONSUL_HTTP_TOKEN" } }
END
cat >vault.hcl <<END
disable_mlock = true
api_addr = "$VAULT_ADDR"
storage "consul" { path = "vault/", token = "$CONSUL_HTTP_TOKEN" }
listener "tcp" { address = "127.0.0.1:8200", tls_disable = true }
END
cat >nomad.hcl <<END
bind_addr = "127.0.0.1"
name = "$HOSTNAME"
datacenter = "home"
disable_update_check = true
advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }
acl { enabled = true }
consul { address = "127.0.0.1:18500", token = "$CONSUL_HTTP_TOKEN", server_auto_join = false, client_auto_join = false }
vault { enabled = true, address = "$VAULT_ADDR", default_identity { aud = ["vault.io"], ttl = "1h" } }
END
cat >nomad-server.hcl <<END
data_dir = "$HOME/state/nomad-server"
server { enabled = true, bootstrap_expect = 1, raft_multiplier = 1 }
END
# A client in the server's process would register before the server has a signing key, and retry only after 15 s.
cat >nomad-client.hcl <<END
data_dir = "$HOME/state/nomad-client"
name = "attic-box"
ports { http = 4746 }
client {
  enabled = true
  servers = ["127.0.0.1:4647"]
  network_interface = "eth0"
  cpu_total_compute = 2000
  node_class = "storage"
  reserved { memory = 64 }
  meta { rack = "a", floor = "up" }
  host_volume "unused" { path = "$HOME/units" }
  host_volume "photos" { path = "$HOME/volume" }
  options {
    "driver.allowlist" = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
  }
}
plugin "raw_exec" { config { enabled = true } }
END

unit consul consul agent -config-file ~/consul.hcl
unit consul-proxy "$here/proxy.py" 18500 8500 /dev/null
unit nomad-server nomad agent -config ~/nomad.hcl -config ~/nomad-server.hcl

await has true to_consul PUT kv/app/config/color blue
unit vault vault server -config ~/vault.hcl
{
  to_consul PUT 'kv/app/config/size?flags=42' 10
  to_consul PUT kv/app/folder/
  to_consul PUT 'kv/app/odd%20name%3F%25' odd
  printf 'a\0\377\n' | to_consul PUT kv/app/binary @-
  head -c 400000 /dev/urandom | tee large | to_consul PUT kv/large @-
  to_consul PUT catalog/register '{"Node": "nas", "Address": "10.0.0.50", "NodeMeta": {"room": "attic"},
    "Service": {"ID": "nas-smb", "Service": "smb", "Port": 445, "Tags": ["files"], "Meta": {"share": "media"}}}'
} >/dev/null

await has kid request GET "" "$NOMAD_ADDR/.well-known/jwks.json"
await request POST "" "$NOMAD_ADDR/v1/acl/bootstrap" "{\"BootstrapSecret\": \"$NOMAD_TOKEN\"}"
unit nomad-client nomad agent -config ~/nomad.hcl -config ~/nomad-client.hcl
{
  to_nomad PUT namespace/media '{"Name": "media", "Description": "Films", "Meta": {"owner": "family"}}'
  to_nomad PUT node/pool/gpu '{"Name": "gpu", "Description": "With a GPU"}'
  to_nomad PUT acl/policy/shared '{"Name": "shared", "JobACL": {"Namespace": "default", "JobID": "web"},
    "Rules": "namespace \"default\" { variables { path \"*\" { capabilities = [\"read\"] } } }"}'
  to_nomad PUT acl/policy/viewer '{"Name": "viewer", "Rules": "namespace \"media\" { policy = \"read\" }"}'
  to_nomad PUT acl/role '{"Name": "family", "Policies": [{"Name": "viewer"}]}'
  to_nomad PUT acl/token '{"Name": "phone\u001b[31m", "Type": "client", "Policies": ["viewer"]}' |
    jq -r '"export VIEWER_TOKEN=" + .SecretID' >>old.env
  to_nomad PUT var/nomad/jobs/web '{"Items": {"motd": "value-motd"}}'
  to_nomad PUT var/shared/smtp '{"Items": {"password": "value-smtp"}}'
  for number in {1..120}; do
    [ "$number" = 1 ] || echo next
    printf 'url = "%s"\nrequest = PUT\nheader = "X-Nomad-Token: %s"\ndata = {"Items":{"n":"%s"}}\n' \
      "$NOMAD_ADDR/v1/var/page/$number?namespace=media" "$NOMAD_TOKEN" "$number"
  done | curl -fsS -K -
} >/dev/null

await to_vault GET sys/init
keys=$(to_vault PUT sys/init '{"secret_shares": 1, "secret_threshold": 1}')
VAULT_TOKEN=$(jq -r .root_token <<<"$keys")
echo "export VAULT_TOKEN=$VAULT_TOKEN" >>old.env
to_vault PUT sys/unseal "$(jq '{key: .keys[0]}' <<<"$keys")" >/dev/null
await to_vault POST sys/mounts/kv '{"type": "kv", "options": {"version": "2"}}'
policy() { to_vault PUT "sys/policies/acl/$1" "$(jq -Rs '{policy: .}')"; }
role() {
  to_vault POST "auth/jwt-nomad/role/$1" "$(jq '. + {role_type: "jwt", bound_audiences: ["vault.io"], token_period: "30m",
    user_claim: "/nomad_job_id", user_claim_json_pointer: true, token_type: "service",
    claim_mappings: {nomad_namespace: "nomad_namespace", nomad_job_id: "nomad_job_id", nomad_task: "nomad_task"}}' <<<"$2")"
}
{
  to_vault POST sys/mounts/old/apps '{"type": "kv"}'
  to_vault POST sys/mounts/pki '{"type": "pki"}'
  to_vault POST sys/auth/jwt-nomad '{"type": "jwt"}'
  to_vault POST auth/jwt-nomad/config "{\"jwks_url\": \"$NOMAD_ADDR/.well-known/jwks.json\", \"default_role\": \"nomad-workloads\"}"
  own="{{identity.entity.aliases.$(to_vault GET sys/auth | jq -r '.data["jwt-nomad/"].accessor').metadata"
  own="$own.nomad_namespace}}/$own.nomad_job_id}}"
  policy nomad-workloads <<END
path "kv/data/$own/*" { capabilities = ["read"] }
path "kv/data/$own" { capabilities = ["read"] }
path "kv/metadata/$own/*" { capabilities = ["list"] }
END
  policy media_apps <<'END'
path "old/apps/*" { capabilities = ["read", "list"] }
path "old/apps/admin" { capabilities = ["deny"] }
path "kv/data/shared/+/public" { capabilities = ["read"] }
END
  role nomad-workloads '{"token_policies": ["nomad-workloads"]}'
  role media '{"token_policies": ["media_apps"], "bound_claims_type": "glob",
    "bound_claims": {"nomad_namespace": "media", "nomad_job_id": "film*"}}'
  await to_vault POST kv/data/default/web/db '{"data": {"password": "value-old"}}'
  to_vault POST kv/data/default/web/db '{"data": {"password": "value-db", "port": 5432, "hosts": ["a", "b"]}}'
  to_vault POST kv/data/default/web/deleted '{"data": {"password": "value-deleted"}}'
  to_vault DELETE kv/data/default/web/deleted
  to_vault POST kv/data/default/backup '{"data": {"key": "value-backup"}}'
  to_vault POST kv/data/shared/tmdb/public '{"data": {"key": "value-tmdb"}}'
  to_vault POST kv/data/shared/tmdb/deep/public '{"data": {"key": "value-deep"}}'
  to_vault POST old/apps/films '{"token": "value-films"}'
  to_vault POST old/apps/admin '{"token": "value-admin"}'
} >/dev/null

await has '"ready"' to_nomad GET nodes
for file in "$here"/jobs/*.hcl; do
  NOMAD_VAR_greeting=hello nomad job run -detach "$file" >/dev/null
done
to_nomad POST job/backup/periodic/force >/dev/null

# From here on, each request to the three servers is logged in ~/NAME.requests.
unit log-nomad "$here/proxy.py" 14646 4646 ~/nomad.requests
unit log-consul "$here/proxy.py" 18501 8500 ~/consul.requests
unit log-vault "$here/proxy.py" 18200 8200 ~/vault.requests
sed -i 's/:4646/:14646/; s/:8500/:18501/; s/:8200/:18200/' old.env
for port in 14646 18501 18200; do await curl -s --noproxy '*' "http://127.0.0.1:$port/v1/ready"; done
