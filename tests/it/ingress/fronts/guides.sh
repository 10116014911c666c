# shellcheck shell=bash
# Loads the settings of the guide as they are written. HAProxy stands in for the outside service.
. "$(dirname "$0")/lab.sh"

guide=$HARNESS/../../docs/guides/behind-a-proxy.md
front 173.245.48.1 https
tunnel_target=$(sed -n 's|.*service: http://\(.*\):80$|\1|p' "$guide")
SOURCE=127.0.0.1 front 10.9.0.1 http "${tunnel_target:?}"
kinds=(send-proxy-v2 http tcp)
ip address add 10.0.0.5 dev lo
for n in 1 2 3; do SOURCE=10.0.0.5 front 10.9.1.$n "${kinds[n - 1]}"; done
start </dev/null

# Usage: follow BLOCK FRONT CLIENT
follow() {
  awk -v wanted="$1" '/^```/ { inside = /hcl/ && ++count == wanted; next } inside' "$guide" | reload
  # Without the forged header, the client is unknown under the fourth block too, and this would not wait for the fifth.
  eventually prints "^$3 https" get "$STRANGER" "$2" https://public.internal -H "X-Forwarded-For: $LAN"
  expect 301 code "$STRANGER" "$2" http://public.internal
  expect 403 code "$STRANGER" "$2" https://private.internal -H "X-Forwarded-For: $LAN"
  expect 200 code "$STRANGER" "$2" https://login.internal -H "X-Stead-Token: $(token)"
  expect 200 code "$LAN" none https://private.internal
  expect 200 code 127.0.0.1 none https://private.internal
  expect '' jq -r '.Problems[].Message' <(stead ingress status -json)
}

expect '173.245.48.1 https' get "$STRANGER" 173.245.48.1 https://public.internal
expect '.*173.245.48.1 belongs to Cloudflare.*' stead ingress status
follow 1 173.245.48.1 "$STRANGER"
follow 2 10.9.0.1 "$STRANGER"
follow 3 10.9.1.1 "$STRANGER"
follow 4 10.9.1.2 "$STRANGER"
follow 5 10.9.1.3 0.0.0.0
finish
