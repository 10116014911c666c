x-stead-app:
  name: Miniflux
  description: A small, fast feed reader.
  documentation: https://miniflux.app/docs/docker.html
  tags: [rss, news]
  web: miniflux:8080
  passwords: [ADMIN_PASSWORD, DB_PASSWORD]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin".
  dump:
    db: pg_dumpall -U miniflux
  update: {miniflux: minor}

services:
  miniflux:
    image: miniflux/miniflux:2.3.5
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    environment:
      BASE_URL: https://${APP_DOMAIN}
      DATABASE_URL: host=db user=miniflux dbname=miniflux sslmode=disable password=${DB_PASSWORD}
      RUN_MIGRATIONS: "1"
      CREATE_ADMIN: "1"
      ADMIN_USERNAME: admin
      ADMIN_PASSWORD: ${ADMIN_PASSWORD}
    expose: [8080]
    healthcheck:
      test: [CMD, /usr/bin/miniflux, -healthcheck, auto]
      start_period: 5m

  db:
    image: postgres:17-alpine
    restart: unless-stopped
    environment:
      POSTGRES_USER: miniflux
      POSTGRES_DB: miniflux
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U miniflux
      start_period: 5m

volumes:
  db:
