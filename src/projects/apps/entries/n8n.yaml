x-stead-app:
  name: n8n
  description: Workflows that connect web services, built in a visual editor.
  documentation: https://docs.n8n.io/hosting/installation/docker/
  tags: [automation]
  web: n8n:5678
  login: The first visitor becomes the administrator.
  inputs:
    - name: TIME_ZONE
      label: Time zone
      default: UTC
      help: Such as Europe/Berlin.
  notes: Create the owner account. Then turn off the stead login, so that webhooks arrive.
  update: {n8n: minor}

services:
  n8n:
    image: n8nio/n8n:2.48.8
    restart: unless-stopped
    environment:
      N8N_EDITOR_BASE_URL: https://${APP_DOMAIN}/
      N8N_WEBHOOK_URL: https://${APP_DOMAIN}/
      N8N_PROXY_HOPS: "1"
      GENERIC_TIMEZONE: ${TIME_ZONE}
      TZ: ${TIME_ZONE}
    expose: [5678]
    volumes:
      - data:/home/node/.n8n
    healthcheck:
      test: [CMD, node, -e, "fetch('http://127.0.0.1:5678/healthz/readiness').then(r => process.exit(+!r.ok))"]
      start_period: 5m

volumes:
  data:
