# shellcheck shell=bash source-path=SCRIPTDIR
# A property test over random trees: see trees.py.
# timeout: 900
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

init_backups
mkdir tree
app a "volumes: ['$PWD/tree:/data'], x-stead-auto-update-observe: 1s"
python3 "$HARNESS/../backups/trees.py" "$PWD/tree" "${STEAD_TEST_SEED:-1}"
