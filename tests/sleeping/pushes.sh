# shellcheck shell=bash source-path=SCRIPTDIR
# A push to a sleeping project is verified while it is awake. Only a failed wake raises an alert.
# agent: ingress { traefik_tags = true }
# shellcheck source=functions.sh
. "$HARNESS/../sleeping/functions.sh"

commit() {
  project 1s <<<"{image: 'bb:1', command: '$1', stop_signal: SIGKILL}"
  git add compose.yaml
  git -c user.name=a -c user.email=a@example.com commit -qm "$1"
}
alerts() { stead operator api /v1/alerts | jq -c '.Active // []'; }

stead alert add webhook -no-test http://127.0.0.1:8000
git init -q
commit 'sleep 1001'
git daemon --export-all --listen=192.168.77.2 &
url=git://192.168.77.2$PWD/.git
eventually git ls-remote "$url"
stead git add -name demo "$url"
# As many exits would be a crash loop.
for _ in 1 2 3 4; do
  falls_asleep
  page starts
done
falls_asleep
[ "$(alerts)" = '[]' ]

before=$(starts)
commit 'sleep 1002'
stead git deploy demo
[ "$(starts)" -gt "$before" ]
falls_asleep
commit false
refused 'previous commit is running' stead git deploy demo
falls_asleep
prints 'sleep 1002' compose -p demo exec -T db ps

falls_asleep
touch "$(data_dir)/broken"
refused web stead job wake demo
eventually prints 'Service web' alerts
