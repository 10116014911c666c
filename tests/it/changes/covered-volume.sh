# shellcheck shell=bash
# A mount over the VOLUME of an image would hide its data, and a mount elsewhere does not.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0 : '{"Volumes": {"/data": {}}}'
define 1.0.0
edit '.services.web.volumes = []'
apply
write kept

edit '.volumes.other = {} | .services.web.volumes = ["other:/other"]'
is "$(apply 2>&1 | grep -c '^risk')" 0
has '1.0.0 on 1.0.0 kept'

edit '.services.web.volumes += ["data:/data"]'
exits 0 '^risk: .* is no longer mounted' apply
alerted 'has a risk'
stead undo -yes demo
has '1.0.0 on 1.0.0 kept'
