# shellcheck shell=bash
# A long tag list delays no installation. An expired login is reported once, and public images still pull.
# agent: client { insecure_registries = ["http://ghcr.io", "http://docker.io"] }
# shellcheck source=tests/it/changes/common.sh
. "$HARNESS/../it/changes/common.sh"
release 1
echo '127.0.0.1 localhost ghcr.io index.docker.io' >hosts
mount --bind hosts /etc/hosts
python3 "$HARNESS/../it/changes/hosted.py" 2>requests &
eventually curl -s http://ghcr.io/v2/

stead app install -dry-run -login off -domain photos.internal immich 2>&1 | tee said
grep -q 'immich-server:v[0-9].999.0' said
exits 1 '^0$' grep -c 'failed to select' said
(($(grep -c immich-server/tags/list requests) < 50))

stead image login -username anna -password-stdin ghcr.io <<<token
touch expired
for name in first second; do
  stead image pull ghcr.io/public/$name:1
  APP=ghcr.io alerted 'rejects its stored login'
  restart_agent TERM
done
is "$(grep -c 'rejects its stored login' "$WORK/alerts")" 1
