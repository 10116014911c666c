# shellcheck shell=bash
# An update is a version of the project, so a later rename of its service keeps the new tag.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
define 1.0.0
edit '.services.web["x-stead-auto-update"] = "minor" | .services.web["x-stead-auto-update-min-age"] = "1d"'
apply
release 1.1.0
stead job upgrade demo
prints '1\.1\.0' stead history demo

api project/demo | jq -r '.Definition.Files["compose.yaml"]' >compose.yaml
grep -F demo:1.1.0 compose.yaml
sed -i 's/"web"/"site"/' compose.yaml
apply -yes
is "$(inside 'uniq /data/starts' site | xargs)" '1.0.0 1.1.0'
