# shellcheck shell=bash source-path=SCRIPTDIR
# WordPress keeps its uploads, in MariaDB and on disk.
# programs: wordpress-layers
# timeout: 2000
# shellcheck source=../lifecycle.sh
. "$HARNESS/../catalog/lifecycle.sh"

first_login() {
  prints Success api '/wp-admin/install.php?step=2' \
    -d 'weblog_title=Blog&user_name=owner&admin_password=secret&admin_password2=secret&admin_email=owner@example.com'
  api /wp-login.php -c cookies -d 'log=owner&pwd=secret'
  nonce=$(api '/wp-admin/admin-ajax.php?action=rest-nonce' -b cookies)
}
media() { api '/?rest_route=/wp/v2/media' -b cookies -H "X-WP-Nonce: $nonce" "$@"; }
write() { media -H 'Content-Type: text/plain' -H 'Content-Disposition: attachment; filename=note.txt' -d "$1."; }
records() { for link in $(media | jq -r '.[].source_url'); do api "${link#"$url"}"; done; }

# A new image does not replace the WordPress in the volume, so the two images differ only in a file.
publish_release() {
  echo "$1" >>files/etc/releases
  publish "$1" "$2" files "$layers/base.tar"
}
runs_release() { prints "^$1 " compose -p wordpress exec -T wordpress wc -l /etc/releases; }

ln -s usr/lib usr/lib64 files
printf 'root:x:0:0::/:/bin/sh\nwww-data:x:33:33::/:/bin/sh\nmysql:x:999:999::/:/bin/sh\n' >files/etc/passwd
install /dev/stdin files/bin/start-db <<'END'
#!/bin/sh -e
mkdir -p /run/mysqld
chown mysql /run/mysqld /var/lib/mysql
set -- --no-defaults --user=mysql --datadir=/var/lib/mysql --skip-name-resolve --innodb-log-file-size=4M
if [ ! -e /var/lib/mysql/mysql ]; then
  mariadb-install-db "$@" --skip-test-db
  mariadbd "$@" --bootstrap <<SQL
flush privileges;
create database $MARIADB_DATABASE;
grant all on $MARIADB_DATABASE.* to $MARIADB_USER identified by '$MARIADB_PASSWORD';
alter user root@localhost identified by '$MARIADB_ROOT_PASSWORD';
SQL
fi
exec mariadbd "$@"
END
install /dev/stdin files/bin/healthcheck.sh <<'END'
#!/bin/sh
exec mariadb -h 127.0.0.1 -u "$MARIADB_USER" -p"$MARIADB_PASSWORD" -e 'select 1'
END
publish "$(image_of db)" '{"Cmd": ["start-db"]}' files "$layers/base.tar"

cat >files/etc/wp-config.php <<'END'
<?php
foreach (['HOST', 'NAME', 'USER', 'PASSWORD'] as $key) define("DB_$key", getenv("WORDPRESS_DB_$key"));
if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') == 'https') $_SERVER['HTTPS'] = 'on';
define('WP_HTTP_BLOCK_EXTERNAL', true);
$table_prefix = 'wp_';
eval(getenv('WORDPRESS_CONFIG_EXTRA'));
require_once ABSPATH . 'wp-settings.php';
END
cat >files/etc/httpd.conf <<'END'
Include mods-available/mpm_prefork.load
Include mods-available/authz_core.load
Include mods-available/dir.*
Include mods-available/php*
ServerName localhost
Listen 80
User www-data
Group #33
PidFile /tmp/pid
DefaultRuntimeDir /tmp
ErrorLog /dev/stderr
DocumentRoot /var/www/html
END
install /dev/stdin files/bin/start-web <<'END'
#!/bin/sh -e
if [ ! -e index.php ]; then
  # Some of Debian's symlinks lead to packages that the image lacks.
  cp -RL /usr/share/wordpress/* . || true
  cp /etc/wp-config.php .
  chown -R 33:33 .
fi
printf 'extension=%s\n' mysqlnd mysqli ctype fileinfo >/etc/php.ini
PHPRC=/etc exec apache2 -f /etc/httpd.conf -DFOREGROUND
END
lifecycle '{"Cmd": ["start-web"], "WorkingDir": "/var/www/html", "StopSignal": "SIGWINCH"}'
restore_dump
