# shellcheck shell=bash
# The login switch of the web UI outlasts a commit and an undo.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"

APP=$STEAD_ADDR/ui/projects/site@default
ui() { curl -sS -b "$WORK/cookies" -c "$WORK/cookies" "$@"; }
has_login() { ui "$APP/domains" | grep -o "aria-checked=\"$1\""; }
switch() {
  local token fields
  token=$(ui "$APP" | grep -oP 'name="csrf-token" content="\K[^"]*')
  local form=(-H "x-stead-csrf: $token" -d "service=web&login=$1")
  fields=$(ui "${form[@]}" "$APP/login" | jq -er '.html // error' | grep -oP 'name="\K(planned|risk)" value="[^"]*')
  ui "${form[@]}" -d "$(paste -sd'&' <<<"${fields//\" value=\"/=}")" "$APP/login/apply" | jq -e '.location // error'
  eventually has_login "$1"
}

push first
stead git add -domain site.internal "$URL"
ends deployed
has_login false
switch true
echo '    environment: [A=1]' >>compose.yaml
deploy second
has_login true
stead undo -yes -to 1 site
has_login true
switch false
