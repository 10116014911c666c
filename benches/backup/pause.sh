# shellcheck shell=bash
# Prints the pauses of two backups of a 2 GiB file that changes all the time.
# Usage, as root: bash tests/differential/run.sh target/release/stead benches/backup/pause.sh
# timeout: 900
size_mb=2048
# shellcheck source=tests/backups/large.sh
. "$HARNESS/../backups/large.sh"
