#!/usr/bin/env bash
# Fills a new cluster with a homelab's apps, and writes a read-only token to DIR/readonly:
#
#   cluster.sh exec DIR bash demo/seed.sh
#
# The apps may still be starting when it returns.
set -euo pipefail
cd "$(dirname "$0")"
dir=${STEAD_CLUSTER_DIR:?run this script with cluster.sh exec}
secret() { head -c 12 /dev/urandom | base64 | tr +/ xy; }

bash images.sh busybox nginx redis postgres prometheus
mkdir -p "$dir"/srv/media/{photos,documents}
for number in 1 2 3 4; do head -c "${number}00K" /dev/urandom >"$dir/srv/media/photos/IMG_204$number.raw"; done
echo "Renew the domain in March." >"$dir/srv/media/documents/todo.txt"

stead namespace apply -description "Metrics and uptime checks" monitoring
stead volume create metrics.volume.hcl
stead var put -out none nomad/jobs/postgres user=postgres "password=$(secret)"
stead var put -out none nomad/jobs/redis "password=$(secret)"
stead var put -out none shared/smtp host=mail.example.com port=587 user=alerts@example.com "password=$(secret)"
stead var put -out none -namespace monitoring alerts/webhook "url=https://chat.example.com/hooks/$(secret)"

stead acl policy apply -description "View everything except secrets" read-only policies/read-only.hcl
stead acl policy apply -description "Run jobs in the default namespace" deploy policies/deploy.hcl
stead acl role create -name developers -description "View everything, and deploy apps" -policy read-only -policy deploy
stead acl token create -name "CI deployments" -policy deploy >/dev/null
stead acl token create -name "Laptop" -role-name developers -ttl 24h >/dev/null
(umask 077 && stead acl token create -name "Wall display" -policy read-only -t '{{.SecretID}}' >"$dir/readonly")

stead job run -detach -var release=2.3.0 jobs/blog.hcl
for job in jobs/*.hcl; do
  [ "$job" = jobs/blog.hcl ] || stead job run -detach "$job"
done
stead operator api -X PUT /v1/project/recipes <recipes.json
stead job periodic force -detach backup
stead job dispatch -detach -meta folder=photos checksum
stead job dispatch -detach -meta folder=documents -meta "reason=after the restore" checksum
stead job run -var release=2.3.1 jobs/blog.hcl
stead job tag apply -name known-good -description "Last release before the new theme" blog
stead job run -detach jobs/blog.hcl
