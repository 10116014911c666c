# shellcheck shell=bash source-path=SCRIPTDIR
# programs: traefik
. "$(dirname "$0")/common.sh"

# Like an installed agent, this one reads a directory.
rm "$work/scenario.hcl"
mkdir "$work/scenario.hcl" config www
restart_agent TERM
ln -s "$work/docker/docker.sock" /run/docker.sock
cat >config/traefik.yml <<'END'
entryPoints:
  plain: {address: ":8000", http: {middlewares: [password@file]}}
  secure: {address: ":8443", http: {tls: {}}}
providers: {docker: {exposedByDefault: false}, file: {filename: /etc/traefik/routes.yml}}
global: {checkNewVersion: false}
api: {}
END
echo "http: {middlewares: {password: {basicAuth: {users: ['me:$(openssl passwd -apr1 secret)']}}}}" >config/routes.yml
echo page >www/index.html
docker network create front
docker run --detach --name proxy --network front --publish 80:8000 --publish 443:8443 --volume "$PWD/config:/etc/traefik" \
  --volume /var/run/docker.sock:/var/run/docker.sock --volume "$(realpath "$work/bin/traefik"):/traefik:ro" \
  --volume /lib:/lib:ro --volume /lib64:/lib64:ro app:1 /traefik

# Usage: site NAME DIRECTORY OPTION...
site() {
  docker run --detach --name "$1" --network front --volume "$PWD/www:/www" --label "traefik.http.routers.$1.rule=Host(\`$1.test\`)" \
    --label "traefik.http.services.$1.loadbalancer.server.port=80" "${@:3}" app:1 httpd -f -h "$2"
}

is_served() {
  prints 401 curl -si -H 'Host: wiki.test' 192.168.77.2 &&
    prints '^page$' curl -su me:secret -H 'Host: wiki.test' 192.168.77.2 &&
    prints '^page$' curl -sk --resolve wiki.test:443:192.168.77.2 https://wiki.test
}

site wiki /www --label traefik.enable=true
site hidden /www
eventually is_served
exits 0 'proxy keeps running. -replace-traefik' stead import docker -dry-run
said 'replace the dashboard'
exits 1 'hidden is served without' stead import docker -all -yes -replace-traefik
docker rm --force hidden

site broken /tmp --label traefik.enable=true
docker exec broken cp /www/index.html /tmp
eventually curl -fsk --resolve broken.test:443:192.168.77.2 https://broken.test
exits 1 'https://broken.test/ gives status 404' stead import docker -all -yes -replace-traefik -wait-timeout 3
[ ! -e "$work/scenario.hcl/traefik.hcl" ]
eventually is_served
docker rm --force broken

exits 0 'Imported wiki' stead import docker -all -yes -replace-traefik
same 'exited no' "$(state proxy)"
is_served
