x-stead-app:
  name: FreshRSS
  description: A feed reader with extensions and an API for phone apps.
  documentation: https://github.com/FreshRSS/FreshRSS/tree/edge/Docker
  tags: [rss, news]
  web: freshrss:80
  passwords: [ADMIN_PASSWORD]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin". For a phone app, set an API password in your profile.
  update: {freshrss: minor}

services:
  freshrss:
    image: freshrss/freshrss:1.29.1
    restart: unless-stopped
    environment:
      CRON_MIN: "11,41"
      # Without a stored base URL, the app follows the domain of each request.
      FRESHRSS_INSTALL: --default-user admin --db-type sqlite --api-enabled
      FRESHRSS_USER: --user admin --password ${ADMIN_PASSWORD}
      # A trusted proxy could name any user in a header.
      TRUSTED_PROXY: "0"
    expose: [80]
    volumes:
      - data:/var/www/FreshRSS/data
      - extensions:/var/www/FreshRSS/extensions
    healthcheck:
      test: php cli/health.php
      start_period: 5m

volumes:
  data:
  extensions:
