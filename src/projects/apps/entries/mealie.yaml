x-stead-app:
  name: Mealie
  description: Recipes, meal plans and shopping lists for a household.
  documentation: https://docs.mealie.io/documentation/getting-started/installation/sqlite/
  tags: [recipes, home]
  web: mealie:9000
  login: The first password is publicly known.
  notes: >-
    Log in as "changeme@example.com" with "MyPassword", and change both. You can then turn off the
    stead login.
  update: {mealie: minor}

services:
  mealie:
    image: ghcr.io/mealie-recipes/mealie:v3.29.0
    restart: unless-stopped
    environment:
      BASE_URL: https://${APP_DOMAIN}
      ALLOW_SIGNUP: "false"
    expose: [9000]
    volumes:
      - data:/app/data
    healthcheck:
      # The image has the command.
      start_period: 5m

volumes:
  data:
