x-stead-app:
  name: Gitea
  description: Git hosting with issues, pull requests and a package registry.
  documentation: https://docs.gitea.com/installation/install-with-docker-rootless
  tags: [git, development]
  web: gitea:3000
  passwords: [ADMIN_PASSWORD, SECRET_KEY]
  show: [ADMIN_PASSWORD]
  notes: Log in as "owner". Registration is closed, and git works over HTTPS.
  # Each feature release raises the first number.
  update: {gitea: major}

services:
  gitea:
    image: docker.gitea.com/gitea:28.3.0-rootless
    restart: unless-stopped
    # Creates an administrator if there is none.
    command:
      - sh
      - -ec
      - |
        set -- gitea --config "$$GITEA_APP_INI"
        "$$@" migrate
        "$$@" admin user list --admin | grep -q '^[0-9][0-9]* ' ||
          "$$@" admin user create --admin --username owner --email owner@example.com \
            --password "$$ADMIN_PASSWORD" --must-change-password=false
        exec "$$@" web
    environment:
      ADMIN_PASSWORD: ${ADMIN_PASSWORD}
      GITEA__database__DB_TYPE: sqlite3
      GITEA__security__INSTALL_LOCK: "true"
      GITEA__security__SECRET_KEY: ${SECRET_KEY}
      GITEA__server__DISABLE_SSH: "true"
      GITEA__server__DOMAIN: ${APP_DOMAIN}
      GITEA__server__ROOT_URL: https://${APP_DOMAIN}/
      GITEA__service__DISABLE_REGISTRATION: "true"
    expose: [3000]
    volumes:
      - data:/var/lib/gitea
      - config:/etc/gitea
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:3000/api/healthz
      start_period: 5m

volumes:
  data:
  config:
