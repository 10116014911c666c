# shellcheck shell=bash
# The commands that work on a project's record. The differential test's runner runs this on stead.
set -eEo pipefail
trap 'echo "line $LINENO has failed" >&2' ERR
cat >compose.yaml <<'END'
# the original
x-base: &base {image: "bb:1", init: true, command: sleep 9999, deploy: {update_config: {monitor: 100ms}}}
services:
  web: {<<: *base, environment: {TITLE: $TITLE}}
  db: {<<: *base, environment: {PASSWORD: $PASSWORD}, volumes: [./data:/data]}
END
printf 'TITLE=one\nPASSWORD=tiger\n' >.env
inside() { compose -p "$1" exec -T "$2" sh -c "$3"; }
has() { inside "$1" "$2" env | grep -x "$3"; }
ids() { compose -p "$1" ps -q "${@:2}"; }
refuses() {
  local output
  if output=$("${@:2}" 2>&1); then return 1; fi
  grep -- "$1" <<<"$output"
}

# An edit replaces only its service, and outlasts `up` until the directory changes that value.
compose up
[ "$(stead project env demo | xargs)" = "PASSWORD TITLE" ]
db=$(ids demo db)
stead project env demo TITLE=edited
compose up 2>&1 | grep 'edited in the project: TITLE'
has demo web TITLE=edited
TITLE=two compose up 2>&1 | grep "replace the project's: TITLE"
has demo web TITLE=two
stead project revert -json demo 2 | jq -e .Version
has demo web TITLE=edited
[ "$(ids demo db)" = "$db" ]
compose down | grep 'no other copy'
compose -p demo start
has demo web TITLE=edited
TITLE=two compose up
compose down -y
[ "$(stead project list -json)" = '[]' ]

# An edit does not start the services that `up` has left out, or undo its scale.
compose up -scale web=2 web
stead project env demo TITLE=three
[ "$(compose ps --format '{{.Service}}' | xargs)" = "web web" ]

# A required value may be set in the project alone, and a pipe is read only once.
stead project env demo KEY=stored
required="services: {web: {environment: {KEY: '\${KEY:?}'}}}"
for _ in 1 2; do compose -f compose.yaml -f <(echo "$required") up web 2>&1 | grep 'edited in the project: KEY'; done
compose -f compose.yaml -f <(echo "$required") exec -T web env | grep -x KEY=stored
compose -f compose.yaml -f <(echo "$required") config | grep "KEY: stored"
compose -f compose.yaml -f <(echo "$required") convert -output - >/dev/null
stead project delete -yes demo

# A directory does not replace a stored file or its data unasked, and a restore brings both back.
stead project apply -env-file .env shop compose.yaml
inside shop db 'echo kept >/data/file'
refuses 'no longer see the data' compose -p shop up
stead backup init -no-backup "$WORK/backups"
stead backup run
stead project env shop PASSWORD=newer
stead project delete -yes -volumes shop
stead backup restore -yes -job shop
stead project show shop compose.yaml | cmp - compose.yaml
stead project env shop TITLE=restored
has shop db PASSWORD=tiger
inside shop web 'touch /layer'
stead project stop shop
image bb:1 '{"Env": ["PATH=/bin", "NEWER=1"]}'
stead system gc
stead project start shop
stead project restart shop
inside shop web 'test -e /layer && ! env | grep NEWER'
inside shop db 'grep kept /data/file'
sed 's/sleep 9999/"false"/; s/100ms/3s/' compose.yaml | refuses 'did not come up\|has failed' stead project apply shop -

# A job without a record gets one, and keeps its containers.
compose -p old convert
for file in old*.json; do stead var put -out none "@$file"; done
stead job run old.nomad.hcl
db=$(ids old db)
eventually prints Reconstructed stead project history old
stead project env old TITLE=adopted
has old web TITLE=adopted
has old db PASSWORD=tiger
[ "$(ids old db)" = "$db" ]
stead job inspect old | jq '.Job.TaskGroups[0].Meta.owner = "me"' | stead job run -json -
eventually prints '^3 .*Reconstructed' stead project history old
refuses 'would also change.*owner' stead project env old TITLE=lost

# Its start after `down` keeps the settings that the reconstructed file lacks.
compose -p old down
refuses 'start the project before' stead project env old TITLE=lost
stead project start old
stead job inspect old | jq -e '.Job.TaskGroups[0].Meta.owner == "me"'
has old db PASSWORD=tiger

# A start says what it waits for.
inside old db 'echo kept >/data/file'
stead project stop old
mv data moved
stead project start old >started 2>&1 &
eventually grep 'Waiting for .*data no longer exists' started
mv moved data
wait $!

# A plan names the login, the dump and the updates that a new file lacks.
echo 'services: {web: {image: "bb:1", init: true, command: httpd -f, expose: [80]}}' >plain.yaml
printf 'x-stead-login: true\nx-stead-app: {name: Wiki, dump: {web: date}}\n' | cat - plain.yaml >app.yaml
stead project apply -detach wiki app.yaml
stead project domain -detach wiki web=wiki.localhost
[[ $(stead project apply -dry-run wiki app.yaml 2>&1) != *loses* ]]
for line in 'login  *web  *delete' 'loses its login' 'loses its dump' 'loses its automatic update'; do
  refuses "$line" stead project apply wiki plain.yaml </dev/null
done
stead project apply -detach -yes wiki plain.yaml
