# shellcheck shell=bash source-path=SCRIPTDIR
# programs: docker-compose
. "$(dirname "$0")/common.sh"

# The registry is gone before the import.
echo '{version: 0.1, log: {level: error}, http: {addr: "127.0.0.1:5000"}, storage: {inmemory: {}}}' >registry.yml
docker-registry serve registry.yml >/dev/null &
eventually curl -s 127.0.0.1:5000
docker tag app:1 127.0.0.1:5000/app:1
pinned=127.0.0.1:5000/app:1@$(docker push 127.0.0.1:5000/app:1 | grep -o 'sha256:[0-9a-f]*')
kill $!
ENGINE=docker image app:2 '{"StopSignal": "SIGKILL", "Cmd": ["sleep", "9999"], "WorkingDir": "/tmp"}'

cat >compose.yaml <<END
services:
  app: {image: "$pinned", scale: 2, volumes: [data:/data], depends_on: [saver]}
  saver:
    image: app:1
    stop_signal: SIGTERM
    command: [sh, -c, "trap 'echo saved >>/dump; exit' TERM; sleep 9999 & wait"]
  off: {image: "app:1"}
volumes: {data: }
END
docker-compose up --detach
docker exec demo-app-2 sh -ec 'mkdir -p /srv/db; cd /srv/db; echo rows >a; ln a b; ln -s /x c; chown 12:34 . a; chmod 4750 a
  head -c 3000000 /dev/urandom >"$(printf "\377")"; echo more >>/etc/group; rm /bin/vi; rmdir /root; echo docker >/data/file'
docker exec demo-off-1 sh -c 'echo off >/note'
docker stop demo-off-1
files='cd /srv/db; stat -c "%u %g %a %h %F" . *; cat [!c] /etc/group | md5sum; ls -d /bin/vi /root 2>&1; stat -c %a / /tmp'
before=$(docker exec demo-app-2 sh -c "$files")

exits 0 'Imported demo' stead import docker -yes demo
said 'demo-app-2 has changed files outside its volumes, which are copied'
exits 0 'demo-off-1 created' states
compose up
compose restart app
same "$before" "$(compose exec -T --index 2 app sh -c "$files")"
compose exec -T --index 1 app test ! -e /srv
same saved "$(compose exec -T saver cat /dump)"
same off "$(compose exec -T off cat /note)"

# Backups have the copied files, with the deletions.
stead backup init "$work/backups"
compose exec -T --index 2 app rm -r /srv/db
stead backup restore -yes -job demo
same "$before" "$(compose exec -T --index 2 app sh -c "$files")"
exits 0 'container files of demo.app.1' stead backup status

compose exec -T app sh -c 'echo stead >/data/file'
compose down
sed -i 's/off: {image: "app:1"/off: {image: "app:2"/' compose.yaml
exits 0 'demo-off-1 has changed files .* stay in Docker' stead import docker -yes -force -keep-volumes demo
same /tmp "$(compose exec -T off pwd)"
same stead "$(compose exec -T app cat /data/file)"
compose down

exits 0 'Imported demo' stead import docker -yes -from-containers -keep-volumes -discard-changes demo
cd demo-compose
same / "$(compose exec -T off pwd)"
compose exec -T --index 2 app test ! -e /srv
