x-stead-app:
  name: Syncthing
  description: Keeps folders in sync between your devices.
  documentation: https://docs.syncthing.net/
  tags: [files, sync]
  web: syncthing:8384
  passwords: [ADMIN_PASSWORD]
  show: [ADMIN_PASSWORD]
  notes: >-
    Log in as "admin". Keep all folders below /var/syncthing. On a server with a public address,
    make port 22000 public, so that devices connect without a relay.
  update: {syncthing: minor}

services:
  syncthing:
    image: syncthing/syncthing:2.1.7
    restart: unless-stopped
    # Sets a password unless the web interface has one.
    entrypoint:
      - /bin/entrypoint.sh
      - /bin/sh
      - -ec
      - |
        grep -qs '<password>[^<]' "$$STHOMEDIR/config.xml" ||
          echo "$$ADMIN_PASSWORD" | syncthing generate --no-port-probing --gui-user=admin --gui-password=-
        exec syncthing serve --no-browser
    environment:
      ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      STHOMEDIR: /var/syncthing/config
      STGUIADDRESS: 0.0.0.0:8384
    expose: [8384]
    volumes:
      - data:/var/syncthing
    # A folder at any other path would be lost in an update.
    read_only: true
    tmpfs: /tmp
    working_dir: /var/syncthing
    ports: ["22000:22000/tcp", "22000:22000/udp"]
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8384/rest/noauth/health
      start_period: 5m

volumes:
  data:
