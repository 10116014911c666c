x-stead-app:
  name: Paperless-ngx
  description: Turns scanned documents into a searchable archive.
  documentation: https://docs.paperless-ngx.com/configuration/
  tags: [documents, ocr]
  web: paperless:8000
  inputs:
    - name: OCR_LANGUAGE
      label: Language of the documents
      default: eng
      help: One of eng, deu, fra, ita and spa, or several, as in deu+eng.
    - name: TIME_ZONE
      label: Time zone
      default: UTC
      help: Such as Europe/Berlin.
  passwords: [ADMIN_PASSWORD, SECRET_KEY]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin".
  update: {paperless: minor}

services:
  paperless:
    image: ghcr.io/paperless-ngx/paperless-ngx:3.5.1
    restart: unless-stopped
    depends_on:
      queue: {condition: service_healthy}
    environment:
      PAPERLESS_URL: https://${APP_DOMAIN}
      PAPERLESS_ADMIN_USER: admin
      PAPERLESS_ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      PAPERLESS_SECRET_KEY: ${SECRET_KEY}
      PAPERLESS_DBENGINE: sqlite
      PAPERLESS_REDIS: redis://queue:6379
      PAPERLESS_OCR_LANGUAGE: ${OCR_LANGUAGE}
      PAPERLESS_TIME_ZONE: ${TIME_ZONE}
    expose: [8000]
    volumes:
      - data:/usr/src/paperless/data
      - media:/usr/src/paperless/media
      - consume:/usr/src/paperless/consume
      - export:/usr/src/paperless/export
    healthcheck:
      # The image has the command.
      start_period: 10m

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
  data:
  media:
  consume:
  export:
  queue:
