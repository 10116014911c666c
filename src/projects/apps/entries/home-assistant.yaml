x-stead-app:
  name: Home Assistant
  description: Controls and automates the devices of your home.
  documentation: https://www.home-assistant.io/installation/linux
  tags: [home, automation]
  web: home-assistant:8123
  login: The first visitor becomes the administrator.
  notes: >-
    Create the owner account. Then turn off the stead login, so that the phone app can connect. Add
    devices by their address, because discovery needs the network of the host.
  update: {home-assistant: major}

services:
  home-assistant:
    image: ghcr.io/home-assistant/home-assistant:2026.11.0
    restart: unless-stopped
    # The app refuses requests from an unknown proxy, and reads this setting only from its storage.
    entrypoint:
      - sh
      - -ec
      - |
        mkdir -p /config/.storage
        [ -s /config/.storage/http ] || cat >/config/.storage/http <<END
        {"version": 2, "minor_version": 2, "key": "http",
         "data": {"yaml_migration_done": true, "pending": null, "stable": {
          "use_x_forwarded_for": true,
          "trusted_proxies": ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10"],
          "server_port": 8123, "ssl_profile": "modern", "use_x_frame_options": true,
          "cors_allowed_origins": ["https://cast.home-assistant.io"],
          "ip_ban_enabled": true, "login_attempts_threshold": -1,
          "created_at": "$$(date -u +%FT%T+00:00)", "error": null, "error_message": null}}}
        END
        exec /init
    expose: [8123]
    volumes:
      - config:/config
    stop_grace_period: 1m
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8123/manifest.json
      start_period: 5m

volumes:
  config:
