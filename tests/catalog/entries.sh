# shellcheck shell=bash source-path=SCRIPTDIR
# The built-in entries are valid for Docker Compose, and those with a packaged program run and keep their data.
# programs: docker-compose gitea ntfy syncthing
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

for app in $(stead app search -json | jq -r '.[].ID'); do
  stead app show -json "$app" | jq -r .Compose >entry.yaml
  grep -o '[$]{[A-Z_]*' entry.yaml | sed 's|..\(.*\)|\1=/value|' >.env || true
  docker-compose -f entry.yaml config --quiet
  stead app install -dry-run -login off -domain "$app.internal" "$app"
done

for app in ntfy gitea syncthing; do
  bash "$HARNESS/../catalog/image.sh" "$app" "$ARCHIVE" "$(command -v "$app")"
  stead image load "$ARCHIVE"
done

stead app install -domain ntfy.internal ntfy
login=admin:$(password_of ntfy)
eventually web -u "$login" -d kept https://ntfy.internal/topic
refused 403 web -S -d open https://ntfy.internal/topic
refused exists stead app install -domain other.internal ntfy

stead project domain -yes -remove ntfy.internal ntfy ntfy:80=push.internal
eventually prints https://push.internal/file/ web -u "$login" -T entry.yaml -H 'Filename: a' https://push.internal/topic

stead project delete -yes ntfy
refused 'ntfy_data` exists' stead app install -name ntfy -domain a.internal grafana
accept -domain third.internal ntfy
[ "$login" = "admin:$(password_of ntfy)" ]
eventually prints kept web -u "$login" 'https://third.internal/topic/json?poll=1'

stead app install -domain git.internal gitea
stead project restart gitea
eventually prints '"is_admin":true' web -u "owner:$(password_of gitea)" https://git.internal/api/v1/user

refused 'Private port for syncthing: 22000,' stead app install -domain sync.internal syncthing
accept -domain sync.internal syncthing
eventually web --json "{\"username\": \"admin\", \"password\": \"$(password_of syncthing)\"}" https://sync.internal/rest/noauth/auth/password
refused 403 web -S --json '{"username": "admin", "password": ""}' https://sync.internal/rest/noauth/auth/password
