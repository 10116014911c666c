# shellcheck shell=bash
# The undo of a restore reverses that restore, and leaves all other data as it is.
# agent: client { insecure_registries = ["http://127.0.0.1:5000"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
tree() { (cd photos && find . -type f | sort | while read -r file; do echo "$file=$(cat "$file")"; done | xargs); }
restore() { stead backup restore -yes -volume "$PWD/photos" "$@"; }
release 1.0.0
release 2.0.0
define 1.0.0
edit '.services.web.volumes += ["./photos:/photos"]'
mkdir -p photos/trip
for name in a b trip/c; do echo old >"photos/$name"; done
compose up
stead backup init "$WORK/repository"
write today
rm -r photos/a photos/trip
: >photos/b
echo new >photos/d
before=$(tree)

restore -path a
exits 0 'photos/a +goes to the trash' stead undo -dry-run demo
exits 0 'data of [^ ]*photos/a; other data stays' stead undo -yes demo
is "$(tree)" "$before"
# The undo can be undone.
stead undo -yes demo
is "$(tree)" './a=old ./b= ./d=new'
stead undo -yes demo

# An empty file and a missing folder return with one undo.
first=$(version)
restore -path b
restore -path trip
is "$(tree)" './b=old ./d=new ./trip/c=old'
stead undo -yes -to "$first" demo
is "$(tree)" "$before"
[ ! -e photos/trip ]
has '1.0.0 on 1.0.0 today'

# The snapshot of a later update has the whole folder.
first=$(version)
restore -path a
retag 2.0.0
compose up
echo migrated >photos/d
stead undo -yes -to "$first" demo
is "$(tree)" './a=old ./b= ./d=new'
has '1.0.0 on 1.0.0 today'

restore -no-trash -path b
exits 1 'does not have the data that the restore has replaced' stead undo -yes demo
has '1.0.0 on 1.0.0 today'
