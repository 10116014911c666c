x-stead-app:
  name: Actual Budget
  description: Envelope budgeting that syncs between your devices.
  documentation: https://actualbudget.org/docs/install/docker
  tags: [finance, budget]
  web: actual:5006
  login: The first visitor chooses the password.
  notes: >-
    Choose the server password. Then turn off the stead login, so that the desktop app can sync.
  update: {actual: major}

services:
  actual:
    image: actualbudget/actual-server:26.11.0
    restart: unless-stopped
    expose: [5006]
    volumes:
      - data:/data
    healthcheck:
      test: [CMD, node, -e, "fetch('http://127.0.0.1:5006/health').then(r => process.exit(+!r.ok))"]
      start_period: 5m

volumes:
  data:
