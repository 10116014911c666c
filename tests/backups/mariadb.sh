# shellcheck shell=bash source-path=SCRIPTDIR
# The usual dumps of MariaDB load, also if the root password is unknown.
# timeout: 900
# shellcheck source=functions.sh
. "$HARNESS/../backups/functions.sh"

mkdir -p db/bin db/run/mysqld
programs=(/usr/sbin/mariadbd /usr/bin/{mariadb,mariadb-dump,my_print_defaults})
ldd "${programs[@]}" | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u | xargs cp --parents -L -t db "${programs[@]}"
cp --parents -r -t db /usr/bin/mariadb-install-db /usr/share/mysql
install /dev/stdin db/bin/start <<'END'
#!/bin/sh -e
options='--user=root --datadir=/var/lib/mysql --innodb-log-file-size=4M --innodb-buffer-pool-size=16M'
: >/tmp/init
if [ ! -e /var/lib/mysql/mysql ]; then
  mariadb-install-db --force --skip-test-db --auth-root-authentication-method=normal $options
  printf '%s;\n' "create database shop" "grant all on shop.* to shop identified by 'own'" \
    "alter user root@localhost identified by '${MARIADB_ROOT_PASSWORD:-random$RANDOM}'" >/tmp/init
fi
exec mariadbd $options --init-file=/tmp/init
END
image mariadb:test '{"Env": ["PATH=/usr/sbin:/usr/bin:/bin"], "Volumes": {"/var/lib/mysql": {}}}' db
init_backups
sql() { inside shop "mariadb -ushop -pown shop -e \"$1\""; }

# Usage: round_trip ROOT_PASSWORD COMMAND
round_trip() {
  app shop "image: 'mariadb:test', command: start, volumes: ['db:/var/lib/mysql'], x-stead-backup-dump: '$2',
    environment: {MARIADB_USER: shop, MARIADB_PASSWORD: own, MARIADB_DATABASE: shop, MARIADB_ROOT_PASSWORD: '$1'}" 'volumes: {db: {}}'
  eventually sql "create or replace table notes as select 'kept' as name"
  exits 0 stead backup run
  not_said warning
  sql 'delete from notes'
  stead backup restore -yes -job shop -dump
  eventually prints kept sql 'select * from notes'
}
round_trip secret mariadb
exits 0 test_restore
said 'loaded dump'
round_trip secret "mariadb-dump --single-transaction -uroot -p\"\$\$MARIADB_ROOT_PASSWORD\" shop | gzip"
round_trip '' mariadb
