# shellcheck shell=bash
# programs: buildkitd buildctl
# A repository with only a Dockerfile, whose base image is private.
# shellcheck source=tests/it/git/common.sh
. "$HARNESS/../it/git/common.sh"
registry=127.0.0.1:5000
htpasswd -Bbn anna tulip >"$WORK/users"
cat >"$WORK/registry.yaml" <<END
version: 0.1
storage: {inmemory: {}}
http: {addr: "$registry"}
auth: {htpasswd: {realm: test, path: "$WORK/users"}}
END
docker-registry serve "$WORK/registry.yaml" >/dev/null 2>&1 &
echo "client { insecure_registries = [\"$registry\"] }" >>"$WORK/scenario.hcl"
restart_agent TERM
buildkit_image
image_archive base:1
eventually skopeo copy -q --dest-tls-verify=false --dest-creds anna:tulip "docker-archive:$ARCHIVE" "docker://$registry/base:1"

mv compose.yaml "$WORK/compose.yaml"
cat >Dockerfile <<END
FROM $registry/base:1
COPY html /www
VOLUME /state
EXPOSE 3000
CMD ["httpd", "-f", "-p", "3000", "-h", "/www"]
END
push first
echo GREETING=hello >"$WORK/values"
refuses 'invalid volume' stead git add -volume data:/data "$URL"
refuses 'Nothing was changed' stead git add -poll 5 -domain site.localhost -volume /data/ -env-file "$WORK/values" "$URL"
echo tulip | stead image login -username anna "$registry"
stead git deploy site
site() { curl -fsSkL -m 5 http://site.localhost/; }
eventually prints one site
inside web 'env | sed -n s,^GREETING=,,p | tee /data/a >/state/a'

# The server ignores SIGTERM, so the change holds its lease for a while.
volume=$(stead operator api '/v1/data/volumes?job=site' | jq -r '.Volumes[] | select(.Name | startswith("site_web_data")) | "volume=\(.Name)&node=\(.NodeName)"')
upload() { stead operator api -X PUT "/v1/data/upload?$volume&path=$RANDOM" x 2>&1 || true; }
echo two >html/index.html
push second
eventually prints 'is locked' upload
ends deployed
eventually prints two site
[ "$(inside web 'cat /data/a /state/a' | xargs)" = 'hello hello' ]

sed -i '/^CMD/s/3000/4000/; $a STOPSIGNAL SIGKILL' Dockerfile
stead git pause site
push port
stead git update -port 4000 site
stead git deploy site
eventually prints two site
[ "$(field '"\(.Port) \(.Volumes[])"')" = '4000 /data' ]
# A folder that is already a VOLUME keeps its data.
stead git update -volume /data -volume /state site
stead git deploy site
[ "$(inside web 'cat /state/a')" = hello ]

# The Dockerfile never replaces the services of a Compose file.
mv "$WORK/compose.yaml" .
push compose
stead git add -poll 0 -name other "$URL"
rm compose.yaml
push deleted
refuses 'has no Compose file' stead git deploy other
