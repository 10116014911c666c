# shellcheck shell=bash source-path=SCRIPTDIR
# programs: docker-compose
# agent: client { host_network "public" { interface = "eth0" } }
. "$(dirname "$0")/common.sh"

mkdir -p root/real device
ln -s /real root/link
ENGINE=docker image web:1 '{"StopSignal": "SIGKILL", "Volumes": {"/link/data": {}}}' root
value=$'a "b" $c \\n \'d\'\n#e'
docker network create front
docker volume create --opt type=none --opt o=bind --opt device="$PWD/device" bound
docker run --detach --name My.Web --restart unless-stopped --network front --network-alias site --publish 8080:80 \
  --env "ODD=$value" --env "A:B=$value" --label "a=\$b" --volume pages:/www --volume bound:/bound --tmpfs /scratch:size=1m --memory 64m \
  --ulimit nofile=512:1024 --add-host nas:192.168.77.1 --cap-add NET_ADMIN --workdir /www \
  --health-cmd true --health-interval 1s web:1 httpd -f
docker exec My.Web sh -c 'echo page >index.html; touch /note; echo anonymous >/link/data/file; echo bound >/bound/file'
docker run --detach --name side --network container:My.Web --init --entrypoint sleep app:1 999
cat >compose.yaml <<'END'
services:
  peer: {image: "web:1", command: sleep 9999, volumes: [pages:/www], networks: [front]}
volumes: {pages: {external: true}}
networks: {front: {external: true}}
END
docker-compose up --detach
docker exec demo-peer-1 sh -c 'echo linked >/link/data/file'
echo 'services: {one: {image: "app:1", volumes: [/own], scale: 2}}' >gone.yaml
docker-compose --project-name gone --file gone.yaml up --detach
docker exec gone-one-2 sh -c 'echo second >/own/file'
rm gone.yaml
docker run --detach --rm --name brief app:1
docker create --name idle --cpuset-mems 0 app:1
docker volume create orphan

exits 1 'error: demo-peer-1 stays in Docker, with the old copy of volume pages' stead import docker -yes -force My.Web
said 'loses its peers on network front'
said 'port My.Web:8080 becomes private'
exits 1 'no container or volume of "typo"' stead import docker -yes typo
exits 0 'container_name: My.Web' stead import docker -dry-run My.Web demo
[ ! -e my-web-compose ]
exits 0 'settings of idle are left out: CpusetMems$' stead import docker -dry-run idle

exits 1 'brief runs with --rm' stead import docker -all -yes -keep-public-ports
said 'Imported demo, my-web'
said 'Imported gone'
said 'leaves out the stopped projects: idle$'
said 'leaves out the volumes without a container: orphan$'
said '8080.*public'
same brief "$(docker ps --format '{{.Names}}')"
same page "$(on_lan curl -s 192.168.77.2:8080)"
same $'page\nlinked' "$(compose exec -T peer sh -c 'wget -qO- site; cat /link/data/file')"
same second "$(compose -p gone exec -T --index 2 one cat /own/file)"
cd my-web-compose
same page "$(compose exec -T side wget -qO- 127.0.0.1)"
same $'anonymous\nbound' "$(compose exec -T My.Web cat /link/data/file /bound/file)"
same "$value" "$(compose exec -T My.Web sh -c "printf %s \"\$ODD\"")"
exits 0 'My.Web +unchanged' compose up

cd ..
docker run --detach --name direct --network host web:1 sh -c 'httpd -p 127.0.0.1:8124; httpd -p 8123; sleep 9999'
eventually prints ':8123 ' ss -Hltn
exits 0 'port direct:8123 becomes private' stead import docker -dry-run direct
stead import docker -yes -keep-public-ports direct
public_ports() { stead job inspect direct | jq '.. | objects | select(.HostNetwork == "public").Value'; }
same 8123 "$(public_ports)"
cd direct-compose
exits 0 'direct +unchanged' compose up
compose up -no-public 8123
same '' "$(public_ports)"
