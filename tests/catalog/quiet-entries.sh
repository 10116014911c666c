# shellcheck shell=bash source-path=SCRIPTDIR
# Installing, editing and updating a built-in entry gives no warning. The images are stand-ins.
# timeout: 900
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

# The lookup of a registry fails at once.
echo "nameserver 127.0.0.1" >"$WORK/resolv.conf"
mkdir media
for app in $(stead app search -json | jq -r '.[].ID'); do
  stead app show -json "$app" >entry.json
  for name in $(jq -r .Compose entry.json | sed -n 's/^ *image: //p'); do
    image "$name" '{"Cmd": ["sleep", "999"], "StopSignal": "SIGKILL", "Healthcheck": {"Test": ["CMD", "true"]}}'
  done
  mapfile -t paths < <(jq -r --arg dir "$PWD/media" '.Inputs[].name | select(endswith("_PATH")) | "-set=\(.)=\($dir)"' entry.json)
  quiet accept -detach -login off -domain "$app.internal" "${paths[@]}" "$app"
  jq -r .Compose entry.json | sed 's/^    restart: .*/&\n    pids_limit: 999/' >edited.yaml
  quiet stead project apply -dry-run "$app" edited.yaml
  sed -E 's/^( *image: .*)/\1.1/' edited.yaml >updated.yaml
  quiet stead project apply -dry-run "$app" updated.yaml
  grep -q 'restarts with new code' said
  stead project delete -yes "$app"
done
