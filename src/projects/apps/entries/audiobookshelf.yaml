x-stead-app:
  name: Audiobookshelf
  description: Streams your audiobooks and podcasts, and remembers your position.
  documentation: https://www.audiobookshelf.org/docs
  tags: [media, audiobooks, podcasts]
  web: audiobookshelf:80
  login: The first visitor becomes the administrator.
  inputs:
    - name: BACK_UP_MEDIA
      label: Back up the audiobooks and podcasts
      default: "yes"
      help: Enter yes or no. The backup target needs the space for all of it.
  media: {audiobookshelf: "/audiobooks,/podcasts"}
  back_up_media: ${BACK_UP_MEDIA:-yes}
  notes: >-
    Create the root user, and add libraries for /audiobooks and /podcasts. Then turn off the stead
    login, so that the phone apps can connect.
  update: {audiobookshelf: minor}

services:
  audiobookshelf:
    image: ghcr.io/advplyr/audiobookshelf:2.37.1
    restart: unless-stopped
    expose: [80]
    volumes:
      - config:/config
      - metadata:/metadata
      - audiobooks:/audiobooks
      - podcasts:/podcasts
    x-stead-snapshot-exclude: [/audiobooks, /podcasts]
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1/healthcheck
      start_period: 5m

volumes:
  config:
  metadata:
  audiobooks:
  podcasts:
