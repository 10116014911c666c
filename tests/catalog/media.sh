# shellcheck shell=bash source-path=SCRIPTDIR
# A media library is backed up only if its owner chooses that, and the installation names the choice.
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

image "$(stead app show -json jellyfin | grep -o 'jellyfin/jellyfin:[0-9.]*')" \
  '{"Cmd": ["httpd", "-f", "-p", "8096"], "StopSignal": "SIGKILL", "Healthcheck": {"Test": ["CMD", "true"], "Interval": 1000000000}}'
mkdir films
flags=(-login off -domain films.internal -set "MEDIA_PATH=$PWD/films")
refused BACK_UP_MEDIA stead app install "${flags[@]}" -set BACK_UP_MEDIA=maybe jellyfin
prints 'Back up the media folder: no' accept "${flags[@]}" jellyfin
left_out() { stead backup status -json | jq -r '.Items[] | select(.Status != "saved") | .Name' | sort | xargs; }
stead backup init "$WORK/backups"
[ "$(left_out)" = "$PWD/films jellyfin_cache" ]
stead project env -yes jellyfin BACK_UP_MEDIA=yes
stead backup run
[ "$(left_out)" = jellyfin_cache ]
