# shellcheck shell=bash source-path=SCRIPTDIR
# A project keeps the default that its cluster had at its creation. Only its file changes the setting.
# shellcheck disable=SC2119 # the arguments of `up` are optional
# shellcheck source=functions.sh
. "$HARNESS/../user-namespaces/functions.sh"

key=x-stead-user-namespace
keeps_containers() {
  local before
  before=$(compose ps -q)
  stead project apply demo
  up
  [ "$(compose ps -q)" = "$before" ]
}

# A job without the keys, as version 0.2.0 wrote it.
project '' 'a: volumes: [./data:/data]' b:
up
is_remapped a
stead job inspect demo | jq 'del(.Job.Meta["stead_user_namespace", "stead_user_namespace_default"])' | stead job run -json -
services=('a: volumes: [./data:/data], userns_mode: host' 'b: userns_mode: keep-id')
project '' "${services[@]}"
keeps_containers
printed 'is ignored, because the project predates'
has_host_users b
stead backup init "$WORK/backups"

project "$key: sometimes" "${services[@]}"
refused 'compose.yaml:1:1: error: invalid value' up
project "$key: true" "${services[@]}"
refused 'replaces every service' up b
up
has_host_users a
is_remapped b
project '' "${services[@]}"
up
printed 'loses its user namespace'
has_host_users b

compose down
stead backup restore -yes -job demo
keeps_containers
has_host_users b
prints '^ *0 +0 ' compose run -T --rm b cat /proc/self/uid_map
compose down

# The marker of a data directory from 0.2.0.
project '' a: b:
up
sed -i 3,\$d "$WORK/data/safe-defaults"
restart_agent TERM
eventually prints '"IsDefault":false' stead operator api /v1/projects/user-namespaces
keeps_containers
is_remapped a
compose down
project '' a: 'b: userns_mode: auto'
up
has_host_users a
is_remapped b
