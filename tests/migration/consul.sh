# shellcheck shell=bash source-path=SCRIPTDIR
# programs: consul
# agent: consul { builtin_dns { enabled = true } }
. "$(dirname "$0")/functions.sh"

consul agent -dev -node host -dns-port 8601 >consul.log &
api=127.0.0.1:8500/v1
eventually prints host curl -s $api/catalog/nodes
put $api/catalog/register '{"Node": "printer", "Address": "10.0.0.7"}'
put $api/catalog/register '{"Node": "six", "Address": "fd00::7"}'
put $api/catalog/register '{"Node": "nas", "Address": "10.0.0.8",
  "Service": {"ID": "vault:10.0.0.9:8200", "Service": "vault", "Address": "10.0.0.9", "Port": 8200, "Tags": ["active"]}}'
exits 0 stead import consul -yes
said '3 written, 0 unchanged, 0 left out'

for query in printer.node.consul active.vault.service.consul '-x 10.0.0.7' '-x 10.0.0.8' '-x 10.0.0.9' '-x fd00::7'; do
  read -ra words <<<"$query"
  expected=$(kdig +short @127.0.0.1 -p 8601 "${words[@]}")
  eventually prints "^${expected:?}$" kdig +short @127.0.0.1 -p 8600 "${words[@]}"
done
prints REFUSED kdig @127.0.0.1 -p 8600 -x 10.0.0.10

consul intention create -deny web db
put $api/config '{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}'
curl -fsS $api/query -d '{"Name": "nearest", "Service": {"Service": "web"}}'
put $api/catalog/register '{"Node": "nas", "SkipNodeUpdate": true, "Check": {"Name": "ping"},
  "Service": {"Kind": "connect-proxy", "Service": "side", "Port": 1, "Proxy": {"DestinationServiceName": "db"}}}'
exits 0 stead import consul -yes
for name in deny/web/db service-defaults/web nearest nas/ping nas/side; do said "(1): \"$name\""; done
said '0 written, 3 unchanged, 5 left out'
same 5 "$(stead import consul -json | jq '.NotCopied | length')"
