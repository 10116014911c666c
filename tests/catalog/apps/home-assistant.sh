# shellcheck shell=bash source-path=SCRIPTDIR
# Home Assistant accepts the ingress as its proxy, and keeps its accounts and automations.
# programs: home-assistant-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

token() { api /auth/token -d "client_id=$url/" -d "grant_type=$1" -d "$2" | jq -er ".$3"; }
as_owner() { api "/api$1" --oauth2-bearer "$(token refresh_token "refresh_token=$refresh" access_token)" "${@:2}"; }
first_login() {
  local code owner='"name": "Owner", "username": "owner", "password": "secret", "language": "en"'
  code=$(api /api/onboarding/users --json "{\"client_id\": \"$url/\", $owner}" | jq -er .auth_code)
  refresh=$(token authorization_code "code=$code" refresh_token)
  eventually prints '"state":"RUNNING"' as_owner /config
  # The app delays this write.
  eventually compose -p "$app" exec -T "$app" grep -q "$refresh" /config/.storage/auth
}
write() { as_owner "/config/automation/config/$1" --json "{\"alias\": \"$1\", \"triggers\": [], \"actions\": []}"; }
records() { as_owner /states | jq '.[] | select(.state == "on")'; }
version() { as_owner /config | jq 'select(.recovery_mode | not) | .version'; }

install /dev/stdin files/init <<'END'
#!/bin/sh
exec python3 -m homeassistant --config /config --skip-pip
END
lifecycle '{"Entrypoint": ["/init"], "WorkingDir": "/config", "Env": ["PYTHONPATH=/app", "PYTHONTZPATH=/opt/share/zoneinfo"]}'
