x-stead-app:
  name: Vaultwarden
  description: A password manager that works with the Bitwarden apps.
  documentation: https://github.com/dani-garcia/vaultwarden/wiki
  tags: [passwords, security]
  web: vaultwarden:80
  passwords: [ADMIN_TOKEN]
  show: [ADMIN_TOKEN]
  notes: >-
    Open /admin, enter the admin token, and invite your email address under Users. Then create an
    account with that address on the start page. Settings that you save in /admin replace those of
    this project, including the domain.
  update: {vaultwarden: minor}

services:
  vaultwarden:
    image: vaultwarden/server:1.37.5
    restart: unless-stopped
    environment:
      DOMAIN: https://${APP_DOMAIN}
      ADMIN_TOKEN: ${ADMIN_TOKEN}
      SIGNUPS_ALLOWED: "false"
    expose: [80]
    volumes:
      - data:/data
    healthcheck:
      # The image has the command.
      start_period: 5m

volumes:
  data:
