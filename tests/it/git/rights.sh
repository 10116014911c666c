# shellcheck shell=bash
# A repository of a user without a management token, and a directory of job files.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
sed -i '/volumes {/d; s/acl { enabled = false/acl { enabled = true/' "$WORK/agent.hcl"
export STEAD_ADDR=unix://$WORK/data/api.sock
echo 'ingress { ui_host = "ui.localhost" }' >>"$WORK/agent.hcl"
restart_agent TERM
stead acl policy apply deployer - <<'END'
namespace "default" {
  policy = "write"
  variables {
    path "*" { capabilities = ["list", "read", "write", "destroy"] }
  }
}
node { policy = "read" }
END
token=$(stead acl token create -json -name anna -policy deployer -ttl 1h)
as_anna() { STEAD_ADDR=http://127.0.0.1:4646 STEAD_TOKEN=$(jq -r .SecretID <<<"$token") stead "$@"; }
mkdir deploy "$WORK/outside"
echo 'PRIVATE=1' >"$WORK/outside/file"
ln -s "$WORK/outside" deploy/link
sed 's|\./html|../html|' compose.yaml >deploy/web.yaml
echo 'include: [web.yaml]' >deploy/compose.yaml
rm compose.yaml
push first
refuses 'invalid repository URL' as_anna git add "$WORK/site.git"
as_anna git add -poll 0 -path deploy "$URL"
prints expires field .Warnings
[ "$(page)" = one ]

with() {
  printf 'include: [web.yaml]\nservices: {x: {image: "bb:1", %s}}\n%b\n' "$2" "${3:-}" >deploy/compose.yaml
  refuses "$1" deploy refused
  prints 'Nothing was changed' field '.Deployments[0].Message'
}
with 'leads out' 'volumes: [./link:/x]'
with 'leads out' 'volumes: [../..:/x]'
with 'leads out' 'env_file: link/file'
with 'leads out' "env_file: $WORK/outside/file"
with 'leads out' 'extends: {file: link/file, service: a}'
with 'Error' 'secrets: [a]' 'secrets: {a: {file: link/file}}'
with 'volumes' "volumes: [$WORK/outside:/x]"
with 'needs an Admin' 'build: .'
echo 'include: [web.yaml]' >deploy/compose.yaml

job() {
  cat >"jobs/$1.nomad.hcl" <<END
job "$1" {
  update { min_healthy_time = "1s" }
  group "g" {
    restart { attempts = 0 }
    task "t" {
      driver = "docker"
      config {
        image = "bb:1"
        init  = true
        args  = ["sh", "-c", file("$2")]
      }
    }
  }
}
END
  push "$1"
}
mkdir jobs
echo 'exec sleep 9999' >jobs/script
job a script
job b script
as_anna git add -poll 0 -name jobs -path jobs "$URL"
job a ../deploy/link/file
refuses 'leads out' stead git deploy jobs
echo 'exit 1' >jobs/crash
job a crash
refuses 'The previous versions are running' stead git deploy jobs
prints 'sleep 9999' stead job inspect a
rm jobs/a.*
job site script
refuses 'is a project' stead git deploy jobs
rm jobs/site.*
push fewer
prints 'a has no file any more' stead git deploy jobs
prints 'Status *= running' stead job status a

# A webhook at the UI's host name needs no login, and does not bring back a job that was removed.
stead job stop -purge b
push again
eventually curl -fsSk -d '{}' -H "X-Gitlab-Token: $(stead git status -json jobs | jq -r .WebhookSecret)" \
  https://ui.localhost/ui/git/jobs@default/webhook
eventually prints 'b is stopped' stead git logs jobs

stead acl token delete "$(jq -r .AccessorID <<<"$token")"
refuses 'anna may no longer deploy' stead git deploy site
[ "$(field .Status) $(page)" = "paused one" ]
stead git resume site
[ "$(field .Grantor)" = root ]

# Values that one user leaves in a deleted project do not run with the permissions of another.
token=$(stead acl token create -json -name anna -policy deployer)
eventually prints 'deployed|failed' field .Status
as_anna project env site CHOSEN=1
as_anna project delete -yes site
refuses 'values of a deleted one' as_anna git deploy site

# An Operator's refusal is no fault of the server, for a commit or for the same file.
stead user invite -role operator
token=$(stead acl token create -json -name anna -policy stead-viewer -policy stead-operator)
mkdir host
echo 'services: {x: {image: "bb:1", privileged: true}}' >host/compose.yaml
push privileged
refuses 'needs the role Admin' as_anna git add -poll 0 -name host -path host "$URL"
edit=$(jq -Rs '{SetFiles: {"compose.yaml": .}}' host/compose.yaml)
prints 'needs the role Admin.*403$' curl -sS -X PUT -d "$edit" -w '%{http_code}' \
  -H "X-Nomad-Token: $(jq -r .SecretID <<<"$token")" http://127.0.0.1:4646/v1/project/pasted
