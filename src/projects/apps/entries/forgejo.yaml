x-stead-app:
  name: Forgejo
  description: Git hosting with issues and pull requests, run by its community.
  documentation: https://forgejo.org/docs/latest/admin/installation/docker/
  tags: [git, development]
  web: forgejo:3000
  passwords: [ADMIN_PASSWORD, SECRET_KEY]
  show: [ADMIN_PASSWORD]
  notes: Log in as "owner". Registration is closed, and git works over HTTPS.
  update: {forgejo: digest}

services:
  forgejo:
    image: codeberg.org/forgejo/forgejo:15-rootless
    restart: unless-stopped
    # Creates an administrator if there is none.
    command:
      - sh
      - -ec
      - |
        set -- forgejo --config "$$GITEA_APP_INI"
        "$$@" migrate
        "$$@" admin user list --admin | grep -q '^[0-9][0-9]* ' ||
          "$$@" admin user create --admin --username owner --email owner@example.com \
            --password "$$ADMIN_PASSWORD" --must-change-password=false
        exec "$$@" web
    environment:
      ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      FORGEJO__database__DB_TYPE: sqlite3
      FORGEJO__security__INSTALL_LOCK: "true"
      FORGEJO__security__SECRET_KEY: ${SECRET_KEY}
      FORGEJO__server__DISABLE_SSH: "true"
      FORGEJO__server__DOMAIN: ${APP_DOMAIN}
      FORGEJO__server__ROOT_URL: https://${APP_DOMAIN}/
      FORGEJO__service__DISABLE_REGISTRATION: "true"
    expose: [3000]
    volumes:
      - data:/var/lib/gitea
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:3000/api/healthz
      start_period: 5m

volumes:
  data:
