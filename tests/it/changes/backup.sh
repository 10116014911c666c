# shellcheck shell=bash
# An undo to a backup returns its code, values and data, keeps a newer domain, and can be undone.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1.0.0
release 2.0.0
define 1.0.0
edit '.services.web.env_file = ".env"'
echo TITLE=old >values
apply -env-file values
write saved
stead backup init "$WORK/backups"
write later
retag 2.0.0
echo TITLE=new >values
apply -env-file values
stead project domain -yes demo web=demo.internal

stead undo -yes -to "$(stead history -json demo | jq -r 'map(select(.Backup != ""))[0].Backup')" demo
has '1.0.0 on 1.0.0 saved'
is "$(value TITLE)" old
answers 200 demo.internal

stead undo -yes demo
has '2.0.0 on 1.0.0 2.0.0 saved later'
is "$(value TITLE)" new
