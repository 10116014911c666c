# shellcheck shell=bash source-path=SCRIPTDIR
# Gitea keeps its repositories, in the database and on disk.
# programs: gitea-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

as_owner() { api "/api/v1$1" -u "owner:$(password_of gitea)" "${@:2}"; }
write() { as_owner /user/repos --json "{\"name\": \"$1\", \"auto_init\": true}"; }
records() { for name in $(as_owner /user/repos | jq -r '.[].name'); do as_owner "/repos/owner/$name/raw/README.md"; done; }
version() { as_owner /version; }

for command in upload receive; do ln -s /usr/bin/git "files/bin/git-$command-pack"; done
lifecycle "$(bash "$HARNESS/../catalog/layout.sh" gitea files)"
