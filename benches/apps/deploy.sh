#!/usr/bin/env bash
# Uses an agent as a homelab does: apps on HTTPS, an alert channel, a backup and the web UI.
#
#   STEAD_BINARY=… NOMAD_ADDR=… [NOMAD_TOKEN=…] deploy.sh IMAGE COUNT
#
# Writes to the current directory. The image serves /srv on port 80, and has /bin/busybox.
set -euo pipefail
image=$1 count=$2
stead() { "$STEAD_BINARY" "$@"; }
get() { curl -fsSk -m 60 --noproxy '*' --compressed -b jar -c jar "$@"; }
wait_for() { get --retry 60 --retry-delay 1 --retry-all-errors --no-show-error "$@"; }

for number in $(seq "$count"); do
  app=app$number
  mkdir "$app"
  cat >"$app/compose.yaml" <<EOF
services:
  web:
    image: $image
    restart: unless-stopped
    volumes: [data:/srv]
    healthcheck: { test: [CMD, /bin/busybox, "true"], start_period: 30s, start_interval: 1s }
volumes:
  data:
EOF
  stead compose up -f "$app/compose.yaml" -domain "web:80=$app.internal"
  for protocol in --http1.1 --http2; do
    [ "$(wait_for "$protocol" -L --connect-to ::127.0.0.1: "http://$app.internal/")" = here ]
  done
done

mkdir -p webhook/cgi-bin
install <(printf '#!/bin/sh\ncat >/dev/null\necho Content-Length: 0\necho\n') webhook/cgi-bin/alert
busybox httpd -f -p 127.0.0.1:9099 -h webhook &
trap 'kill $!' EXIT
wait_for -d ready http://127.0.0.1:9099/cgi-bin/alert
stead alert add webhook http://127.0.0.1:9099/cgi-bin/alert

stead backup init -no-backup "$PWD/repository"
stead backup run

if [ -n "${NOMAD_TOKEN:-}" ]; then
  csrf=$(get "$NOMAD_ADDR/ui/login" | grep -oP 'csrf-token" content="\K[^"]+')
  get -H "X-Stead-CSRF: $csrf" -d "token=$NOMAD_TOKEN" "$NOMAD_ADDR/ui/login"
fi
for page in '' jobs jobs/app1@default nodes ingress volumes backups alerts; do
  url=$NOMAD_ADDR/ui/$page
  status=$(get -H 'Accept: text/html' -o page.html -w '%{http_code}' "$url")
  [ "$status" = 200 ] || { echo "deploy.sh: $url returned $status" >&2 && exit 1; }
done
