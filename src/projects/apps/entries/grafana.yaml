x-stead-app:
  name: Grafana
  description: Dashboards and alerts for metrics and logs.
  documentation: https://grafana.com/docs/grafana/latest/setup-grafana/installation/docker/
  tags: [monitoring, dashboards]
  web: grafana:3000
  passwords: [ADMIN_PASSWORD, SECRET_KEY]
  show: [ADMIN_PASSWORD]
  notes: Log in as "admin".
  update: {grafana: minor}

services:
  grafana:
    image: grafana/grafana:13.2.6
    restart: unless-stopped
    environment:
      GF_SERVER_ROOT_URL: https://${APP_DOMAIN}/
      GF_SECURITY_ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      GF_SECURITY_SECRET_KEY: ${SECRET_KEY}
      GF_SECURITY_COOKIE_SECURE: "true"
    expose: [3000]
    volumes:
      - data:/var/lib/grafana
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:3000/api/health
      start_period: 5m

volumes:
  data:
