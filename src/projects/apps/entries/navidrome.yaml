x-stead-app:
  name: Navidrome
  description: Streams your music to the browser and to Subsonic apps.
  documentation: https://www.navidrome.org/docs/installation/docker/
  tags: [media, music]
  web: navidrome:4533
  login: The first visitor becomes the administrator.
  inputs:
    - name: MUSIC_PATH
      label: Music folder
      default: /srv/music
      help: An absolute path on the server. The app can only read it.
    - name: BACK_UP_MEDIA
      label: Back up the music folder
      default: "no"
      help: Enter yes or no. The backup target needs the space for all of it.
  media: {navidrome: /music}
  back_up_media: ${BACK_UP_MEDIA:-yes}
  notes: Create the administrator. Then turn off the stead login, so that music apps can connect.
  update: {navidrome: minor}

services:
  navidrome:
    image: deluan/navidrome:0.64.2
    restart: unless-stopped
    expose: [4533]
    volumes:
      - data:/data
      - ${MUSIC_PATH}:/music:ro
    x-stead-backup-exclude: /data/cache
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:4533/ping
      start_period: 5m

volumes:
  data:
