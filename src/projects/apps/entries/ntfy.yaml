x-stead-app:
  name: ntfy
  description: Push notifications to your phone, sent with one HTTP request.
  documentation: https://docs.ntfy.sh/config/
  tags: [notifications, alerts]
  web: ntfy:80
  passwords: [ADMIN_PASSWORD]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin". Visitors without an account can neither read nor publish.
  update: {ntfy: minor}

services:
  ntfy:
    image: binwiederhier/ntfy:v2.28.0
    restart: unless-stopped
    # Creates the administrator at the first start.
    entrypoint:
      - sh
      - -ec
      - |
        touch "$$NTFY_AUTH_FILE"
        ntfy user add --role=admin --ignore-exists admin
        exec ntfy serve
    environment:
      NTFY_BASE_URL: https://${APP_DOMAIN}
      NTFY_BEHIND_PROXY: "true"
      NTFY_PASSWORD: ${ADMIN_PASSWORD}
      NTFY_ENABLE_LOGIN: "true"
      NTFY_AUTH_DEFAULT_ACCESS: deny-all
      NTFY_AUTH_FILE: /var/lib/ntfy/user.db
      NTFY_CACHE_FILE: /var/lib/ntfy/cache.db
      NTFY_ATTACHMENT_CACHE_DIR: /var/lib/ntfy/attachments
    expose: [80]
    volumes:
      - data:/var/lib/ntfy
    # Attachments expire within hours.
    x-stead-backup-exclude: /var/lib/ntfy/attachments
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1/v1/health
      start_period: 1m
      start_interval: 1s

volumes:
  data:
