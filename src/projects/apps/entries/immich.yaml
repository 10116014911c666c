x-stead-app:
  name: Immich
  description: Backs up and searches the photos of your phone. Needs 6 GB of memory.
  documentation: https://docs.immich.app/install/docker-compose
  tags: [photos, videos]
  web: immich:2283
  login: The first visitor becomes the administrator.
  passwords: [DB_PASSWORD]
  notes: >-
    Create the administrator. Then turn off the stead login, so that the phone app can connect.
  dump:
    db: pg_dumpall -U immich
  update: {immich: minor, immich-machine-learning: minor}

services:
  immich:
    image: ghcr.io/immich-app/immich-server:v3.2.4
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
      queue: {condition: service_healthy}
    environment:
      DB_HOSTNAME: db
      DB_USERNAME: immich
      DB_DATABASE_NAME: immich
      DB_PASSWORD: ${DB_PASSWORD}
      REDIS_HOSTNAME: queue
    expose: [2283]
    volumes:
      - library:/data
    x-stead-snapshot-exclude: /data
    healthcheck:
      # The image has the command.
      start_period: 10m

  immich-machine-learning:
    image: ghcr.io/immich-app/immich-machine-learning:v3.2.4
    restart: unless-stopped
    volumes:
      - models:/cache
    x-stead-backup: "false"
    healthcheck:
      # The image has the command.
      start_period: 5m

  db:
    image: ghcr.io/immich-app/postgres:14-vectorchord0.4.3-pgvectors0.2.0
    restart: unless-stopped
    environment:
      POSTGRES_USER: immich
      POSTGRES_DB: immich
      POSTGRES_PASSWORD: ${DB_PASSWORD}
      POSTGRES_INITDB_ARGS: --data-checksums
    volumes:
      - db:/var/lib/postgresql/data
    shm_size: 256m
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U immich
      start_period: 5m

  queue:
    image: valkey/valkey:9
    restart: unless-stopped
    volumes:
      - queue:/data
    x-stead-backup: "false"
    healthcheck:
      test: valkey-cli ping
      start_period: 1m

volumes:
  library:
  db:
  models:
  queue:
