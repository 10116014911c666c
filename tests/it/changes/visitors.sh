# shellcheck shell=bash
# The start of the scripts about access. They need ACLs and `traefik_tags`.
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
export STEAD_ADDR=unix://$WORK/data/api.sock
on_lan ip address add 203.0.113.9/32 dev eth0

# Usage: status_for VISITOR HOST. The visitor is `stranger`, `neighbour`, or a stranger's password.
status_for() {
  local options=(--interface 203.0.113.9)
  case $1 in
    neighbour) options=(--interface 192.168.77.1) ;;
    stranger) ;;
    *) options+=(--user "anna:$1") ;;
  esac
  on_lan curl -sk -m 10 --connect-to ::192.168.77.2: -o /dev/null -w '%{http_code}' "${options[@]}" "https://$2/" || true
}
gets() { eventually prints "^($1)\$" status_for "$2" "$3"; }

# Usage: site SERVICE. Writes compose.yaml, with one web server.
site() {
  jq -n --arg service "$1" '{name: env.APP, volumes: {data: {}}, services: {($service): {image: "bb:1", init: true, restart: "always",
    expose: [80], volumes: ["data:/data"], command: ["sh", "-c", "touch /data/index.html; exec httpd -f -h /data"]}}}' >compose.yaml
}
rename() { edit ".services |= with_entries(.key = \"$1\")"; }

# Usage: password HOST WORD. Adds a route with a password in Traefik's labels.
password() {
  local hash
  hash=$(printf %s "$2" | openssl sha1 -binary | base64)
  edit '.services[].labels += {"traefik.enable": "true", "traefik.http.routers.p.rule": "Host(`'"$1"'`)",
    "traefik.http.routers.p.tls": "true", "traefik.http.routers.p.middlewares": "auth",
    "traefik.http.middlewares.auth.basicauth.users": "anna:{SHA}'"$hash"'"}'
}

# Usage: switch SERVICE true|false. Sends the request of the web UI's Login switch.
switch() {
  local request="{\"Login\": {\"Service\": \"$1\", \"IsOn\": $2}, \"Consent\": \"all\"}"
  api "changes/plan?job=$APP" -X PUT -d "$request" | jq -r '"risk: " + .Risks[].Message,
    "access " + (.Access[] | select(.After != .Before).After.Address)'
  api "changes?job=$APP" -X PUT -d "$request" -o /dev/null
}
