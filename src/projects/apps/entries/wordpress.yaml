x-stead-app:
  name: WordPress
  description: Web sites and blogs, with themes and plugins.
  documentation: https://hub.docker.com/_/wordpress
  tags: [blog, cms]
  web: wordpress:80
  login: The first visitor becomes the administrator.
  passwords: [DB_PASSWORD, DB_ROOT_PASSWORD]
  notes: >-
    Finish the installation. Then turn off the stead login, so that the site is public. Image
    updates cover PHP and Apache; WordPress updates itself from its dashboard.
  dump:
    db: MYSQL_PWD="$$MARIADB_ROOT_PASSWORD" mariadb-dump -uroot --single-transaction --routines --events wordpress
  update: {wordpress: minor}

services:
  wordpress:
    image: wordpress:7.1.3-php8.4-apache
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD}
      WORDPRESS_CONFIG_EXTRA: define('WP_HOME', 'https://${APP_DOMAIN}'); define('WP_SITEURL', WP_HOME);
    expose: [80]
    volumes:
      - site:/var/www/html
    healthcheck:
      test: curl -fsS -o /dev/null http://127.0.0.1/
      start_period: 5m

  db:
    image: mariadb:11.8
    restart: unless-stopped
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: ${DB_PASSWORD}
      MARIADB_ROOT_PASSWORD: ${DB_ROOT_PASSWORD}
      MARIADB_AUTO_UPGRADE: "1"
    volumes:
      - db:/var/lib/mysql
    healthcheck:
      test: healthcheck.sh --connect --innodb_initialized
      start_period: 5m

volumes:
  site:
  db:
