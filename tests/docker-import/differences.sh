# shellcheck shell=bash source-path=SCRIPTDIR
. "$(dirname "$0")/common.sh"

# The page in /tmp stays in Docker. The other ports have a greeting, no server, and a number that the engine chooses.
docker run --detach --name web --publish 8080:80 --publish 2222:22 --publish 8081:81 --publish 82 app:1 \
  sh -c 'httpd -h /tmp; httpd -p 82; nc -ll -p 22 -e echo SSH-2.0'
docker exec web sh -c 'echo page >/tmp/index.html'
eventually curl -fs 127.0.0.1:8080
exits 1 'web: http://192.168.77.2:8080/ gives status 404 instead of status 200' stead import docker -yes -force -wait-timeout 1 web
same 1 "$(grep -c 'instead of' <<<"$output")"
said 'was undone'
eventually curl -fs 127.0.0.1:8080
exits 0 'warning: stead differs from Docker' stead import docker -yes -wait-timeout 0 -accept-differences web

ln -s "$work/docker/docker.sock" /run/docker.sock
docker tag app:1 containrrr/watchtower
docker run --detach --name updater --volume /var/run/docker.sock:/var/run/docker.sock containrrr/watchtower
exits 1 '^error: .*updater.*socket' stead import docker -yes updater
same 'running no' "$(state updater)"
docker run --detach --name shipper --volume "$work/docker/data/containers:/logs:ro" app:1
exits 1 "error: shipper gets Docker's logs" stead import docker -dry-run shipper
