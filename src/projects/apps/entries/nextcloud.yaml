x-stead-app:
  name: Nextcloud
  description: Files, calendars and contacts, synced and shared.
  documentation: https://github.com/nextcloud/docker
  tags: [files, calendar, contacts]
  web: nextcloud:80
  passwords: [ADMIN_PASSWORD, DB_PASSWORD]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin". For a new major version, raise the number in both images by one.
  dump:
    db: pg_dumpall -U nextcloud
  update: {nextcloud: digest}

services:
  nextcloud:
    image: nextcloud:34-apache
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    environment:
      OVERWRITEPROTOCOL: https
      OVERWRITEHOST: ${APP_DOMAIN}
      OVERWRITECLIURL: https://${APP_DOMAIN}
      NEXTCLOUD_TRUSTED_DOMAINS: ${APP_DOMAIN}
      NEXTCLOUD_ADMIN_USER: admin
      NEXTCLOUD_ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      POSTGRES_HOST: db
      POSTGRES_DB: nextcloud
      POSTGRES_USER: nextcloud
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    expose: [80]
    volumes:
      - app:/var/www/html
      - files:/var/www/html/data
    x-stead-snapshot-exclude: /var/www/html/data
    healthcheck:
      test: curl -fsS http://localhost/status.php | grep -q '"installed":true.*"needsDbUpgrade":false'
      start_period: 15m

  cron:
    image: nextcloud:34-apache
    restart: unless-stopped
    entrypoint: /cron.sh
    init: true
    stop_signal: SIGTERM
    depends_on:
      nextcloud: {condition: service_healthy}
    environment:
      OVERWRITEPROTOCOL: https
      OVERWRITEHOST: ${APP_DOMAIN}
      OVERWRITECLIURL: https://${APP_DOMAIN}
    volumes:
      - app:/var/www/html
      - files:/var/www/html/data
    x-stead-snapshot-exclude: /var/www/html/data

  db:
    image: postgres:17-alpine
    restart: unless-stopped
    environment:
      POSTGRES_USER: nextcloud
      POSTGRES_DB: nextcloud
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U nextcloud
      start_period: 5m

volumes:
  app:
  files:
  db:
