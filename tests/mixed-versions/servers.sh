# shellcheck shell=bash source-path=SCRIPTDIR
# Three servers of 0.2.0 are upgraded one at a time. Then one is downgraded and lost, and an older one tries to join.
# shellcheck source=functions.sh
. "$HARNESS/../mixed-versions/functions.sh"
automatic=(stead_standby=true stead_failover=auto)
isolate() { echo '{"Name": "closed", "Meta": {"stead_isolation": "true"}}' | stead namespace apply -json -; }

for n in 1 2 3; do add $n stead-before server; done
for n in 2 3; do eventually runs $n stead-before; done
eventually stead operator grow -to 3
switch 1 stead
lead 1

both='but "a2" runs 0.2.0 and "a3" runs 0.2.0.*upgrade'
refused "automatic failover, $both" submit db "${automatic[@]}"
refused "standby copies, $both" submit db stead_standby=true
refused "sleeping apps, $both" submit db stead_sleep_after=1h
refused "password logins, $both" stead user invite ada
refused "isolated namespaces, $both" isolate
refused "from git, $both" stead git add -detach http://127.0.0.1:5001/app.git
refused "backup targets, $both" stead backup init -no-backup -append-only "$WORK/first"
stead backup init -no-backup "$WORK/first" >/dev/null
refused "backup targets, $both" stead backup init -no-backup -name second "$WORK/second"

# Each release continues with the other's writes.
submit web turn=1
stead var put greeting word=hello
lead 2
prints hello stead var get -item word greeting
submit web turn=2
switch 2 stead
lead 1
prints '"turn": "2"' stead job inspect web

# A server that is down counts with its last version.
stop a3
refused 'but "a3" runs 0.2.0' stead user invite ada
start 3 stead
eventually submit db "${automatic[@]}"
for n in 3 2 1; do stop a$n; done
for n in 1 2; do start $n stead; done
eventually isolate 2>/dev/null
stead user invite ada >/dev/null

add 4 stead-before server
eventually grep -m 1 '"a4" runs stead 0.2.0, which lacks.*automatic failover.*password logins' "$WORK/a4.log"
test -z "$(tag 4 id)"

start 3 stead-before
eventually runs 3 stead-before
lead 1
grep -h 'server was downgraded' "$WORK"/a[12].log
refused '"a3" runs 0.2.0' submit other "${automatic[@]}"
submit db "${automatic[@]}" turn=2
refused 'lacks features' stead operator raft transfer-leadership -peer-id "$(tag 3 id)"

stop a3
stead operator shrink -to 1
if [ -n "$(tag 3 id)" ]; then stead operator raft remove-peer -peer-id "$(tag 3 id)"; fi
eventually submit other "${automatic[@]}"
switch 4 stead -join 192.168.77.11
