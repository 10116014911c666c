# shellcheck shell=bash source-path=SCRIPTDIR
# The commands show a sleeping project as such, and wake it only if they need its processes.
# agent: ingress { traefik_tags = true }
# agent: client { docker_api { enabled = true } }
# shellcheck source=functions.sh
. "$HARNESS/../sleeping/functions.sh"

project 24h <<'END'
image: bb:1
command: httpd -f -p 81 -h /etc
stop_signal: SIGKILL
healthcheck: {test: "wget -qO- 127.0.0.1:81/passwd", interval: 1s}
END
compose up -d
rest() { stead job sleep demo && has_no_server && falls_asleep; }
rest

prints 'running .sleeping.' stead job status
prints 'Status += running .sleeping.' stead job status demo
prints '"web" is "sleeping"' stead alloc status "$(compose ps -q web)"
prints 'sleeping.2.' compose ls
prints Sleeping compose ps
prints started compose logs web
prints 'sleeping until the next request: .demo' stead doctor -config "$WORK/agent.hcl"
compose stats --no-stream
compose top
stead ingress status
stead system gc
stead image gc
refused 'in use' stead volume delete -yes demo_data

mkdir ../viewer
cat >../viewer/compose.yaml <<'END'
services:
  viewer: {image: "bb:1", command: sleep 9999, volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}
END
compose -f ../viewer/compose.yaml up -d
socket=/proc/$(pgrep -fx 'sleep 9999')/root/var/run/docker.sock
prints 'Exited .0.[^"]*sleeping' curl -s --unix-socket "$socket" 'http://docker/containers/json?all=1'
refused 'not set up to sleep' stead job sleep viewer
are sleeping sleeping
[ "$(starts)" = 1 ]

compose logs -f web >followed &
for command in 'project wake demo' 'compose up --wait' 'compose start --wait' 'compose restart' 'job restart -yes demo' \
  'project restart demo' 'project start demo' 'compose exec -T web true' 'compose run --rm -T web wget -qO- db:81/passwd'; do
  read -ra words <<<"$command"
  stead "${words[@]}"
  pgrep -x httpd
  eventually are running running
  eventually rest
done
[ "$(grep -c started followed)" -ge 9 ]

# A stopped project does not wake.
compose stop
are exited exited
refused 50 web -S --location http://demo.internal/starts
refused 'neither running nor sleeping' stead job wake demo
has_no_server
compose start --wait
eventually page starts
eventually rest

# A change of one service is verified with the other awake.
echo '    environment: {A: b}' >>compose.yaml
compose up --wait
are running running
eventually rest
touch "$(data_dir)/broken"
refused web compose up --wait
compose down
