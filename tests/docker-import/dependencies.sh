# shellcheck shell=bash source-path=SCRIPTDIR
# programs: docker-compose
. "$(dirname "$0")/common.sh"

# The app exits without the database, and names it only in a file.
mkdir app db
echo 'wget -qO- store/page && exec sleep 9999' >app/main
cat >app/compose.yaml <<END
services:
  app: {image: "app:1", command: sh /main, volumes: [./main:/main, "$work/docker/data/volumes:/all:ro"], networks: [shared]}
networks: {shared: {external: true}}
END
cat >db/compose.yaml <<'END'
services:
  store:
    image: app:1
    command: sh -c 'sleep 3; exec httpd -f -h /data'
    ports: ["8080:80"]
    volumes: [data:/data]
    networks: {shared: {ipv4_address: 10.98.0.2}}
volumes: {data: }
networks: {shared: {external: true}}
END
docker network create --subnet 10.98.0.0/24 shared
docker-compose --project-directory db up --detach
echo old >"$(in_docker db_data)/page"
eventually curl -fs 127.0.0.1:8080/page
docker-compose --project-directory app up --detach
docker volume create left
echo left >"$(in_docker left)/page"
docker run --detach --name saver --volume "$work/docker/data/volumes:/all:ro" --volume "$(in_docker db_data):/one" app:1

exits 1 'error: saver stays in Docker, with the old copy of volume db_data' stead import docker -dry-run app db
compose network create shared
exits 1 "network shared conflicts with stead's definition" stead import docker -dry-run
compose network rm shared
docker network create manual
docker network connect manual app-app-1
exits 1 'differ from app-app-1: network manual' stead import docker -dry-run
docker network disconnect manual app-app-1

exits 0 'Imported app, db, saver' stead import docker -all -yes
said 'Compared with Docker: no difference in 8 checks'
same '' "$(grep warning: <<<"$output" | sort | uniq -d)"
same old "$(compose -p app exec -T app wget -qO- 10.98.0.2/page)"
compose -p db exec -T store sh -c 'echo new >/data/page'
saved() { compose -p saver exec -T saver cat /one/page /all/{db_data,left}/_data/page; }
same $'new\nnew\nleft' "$(saved)"
exits 1 'Read-only' compose -p saver exec -T saver touch /all/db_data/_data/page

docker-compose --project-directory db down --volumes
restart_agent TERM
compose -p saver restart
same $'new\nnew\nleft' "$(saved)"
[ ! -e "$work/docker/data/volumes/db_data" ]

# A backup has the shared data once, and a restore reaches both projects.
compose -p app down
stead backup init -no-backup -schedule off "$work/backups"
exits 0 . stead backup run
if said "not covered"; then false; fi
compose -p db exec -T store sh -c 'echo lost >/data/page'
stead backup restore -yes -job db
eventually prints new saved
same $'new\nnew\nleft' "$(saved)"

compose -p saver stop
compose -p db down --volumes -yes
exits 1 'volume db_data, which this node lacks' compose -p saver start
