x-stead-app:
  name: linkding
  description: Bookmarks with tags, search and a browser extension.
  documentation: https://linkding.link/options/
  tags: [bookmarks]
  web: linkding:9090
  passwords: [ADMIN_PASSWORD]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin".
  update: {linkding: minor}

services:
  linkding:
    image: sissbruecker/linkding:1.47.0
    restart: unless-stopped
    environment:
      LD_SUPERUSER_NAME: admin
      LD_SUPERUSER_PASSWORD: ${ADMIN_PASSWORD}
      LD_CSRF_TRUSTED_ORIGINS: https://${APP_DOMAIN}
    expose: [9090]
    volumes:
      - data:/etc/linkding/data
    healthcheck:
      # The image has the command, with a timeout of one second.
      timeout: 10s
      start_period: 5m

volumes:
  data:
