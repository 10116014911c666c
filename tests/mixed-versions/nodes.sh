# shellcheck shell=bash source-path=SCRIPTDIR
# A client of 0.2.0 under a current server. Then an older learner joins, which blocks restores until it is upgraded.
# shellcheck source=functions.sh
. "$HARNESS/../mixed-versions/functions.sh"
running() { stead operator api "/v1/job/$1/allocations" | jq -er '.[] | select(.ClientStatus == "running").ID'; }

add 1 stead server
add 2 stead-before client
eventually prints ready stead node status
STEAD_ADDR=http://127.0.0.1:5002 eventually stead-before image load "$ARCHIVE"
submit web
eventually running web
alloc=$(running web)

refused 'node "a2".*network isolation' submit web stead_isolation=true
refused 'node "a2".*user namespaces' submit web stead_user_namespace=required
refused 'node "a2".*automatic failover' submit web stead_standby=true stead_failover=auto
submit db stead_standby=true stead_failover=auto
eventually prints 'missing stead 0.3.0 or later, for automatic failover' stead job status db

stop a2
start 2 stead
eventually running db
test "$(running web)" = "$alloc"
stead job stop -purge -detach db

add 3 stead-before server
eventually runs 3 stead-before
stead exec web sh -c 'echo saved >/data/file'
stead backup init "$WORK/backups" >/dev/null
stead exec web sh -c 'echo changed >/data/file'
refused 'restores.*"a3" runs 0.2.0' stead backup restore -yes -job web
stead backup restore -yes -volume web -beside
prints changed stead exec web cat /data/file
switch 3 stead
stead backup restore -yes -job web
eventually prints saved stead exec web cat /data/file
