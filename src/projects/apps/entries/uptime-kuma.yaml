x-stead-app:
  name: Uptime Kuma
  description: Checks your sites, and notifies you when one is down.
  documentation: https://github.com/louislam/uptime-kuma/wiki
  tags: [monitoring, status]
  web: uptime-kuma:3001
  login: The first visitor becomes the administrator.
  notes: Create the administrator. Then turn off the stead login, so that status pages are public.
  update: {uptime-kuma: digest}

services:
  uptime-kuma:
    image: louislam/uptime-kuma:2
    restart: unless-stopped
    environment:
      UPTIME_KUMA_DB_TYPE: sqlite
    expose: [3001]
    volumes:
      - data:/app/data
    healthcheck:
      # The image has the command.
      start_period: 5m

volumes:
  data:
