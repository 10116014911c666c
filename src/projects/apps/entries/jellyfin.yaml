x-stead-app:
  name: Jellyfin
  description: Streams your films, series and music to TVs and phones.
  documentation: https://jellyfin.org/docs/general/installation/container/
  tags: [media, videos]
  web: jellyfin:8096
  login: The first visitor becomes the administrator.
  inputs:
    - name: MEDIA_PATH
      label: Media folder
      default: /srv/media
      help: An absolute path on the server. The app can only read it.
    - name: BACK_UP_MEDIA
      label: Back up the media folder
      default: "no"
      help: Enter yes or no. The backup target needs the space for all of it.
  media: {jellyfin: /media}
  back_up_media: ${BACK_UP_MEDIA:-yes}
  notes: >-
    Finish the setup, and add a library for /media. Under Networking, add the address that the
    activity log shows for your login to "Known proxies", or every visitor counts as local. Then
    turn off the stead login, so that TVs and phones can connect.
  update: {jellyfin: minor}

services:
  jellyfin:
    image: jellyfin/jellyfin:12.4
    restart: unless-stopped
    environment:
      JELLYFIN_PublishedServerUrl: https://${APP_DOMAIN}
    expose: [8096]
    volumes:
      - config:/config
      - cache:/cache
      - ${MEDIA_PATH}:/media:ro
    x-stead-backup-exclude: /cache
    healthcheck:
      # The image has the command.
      start_period: 10m

volumes:
  config:
  cache:
