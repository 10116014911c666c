# shellcheck shell=bash disable=SC2016
# Follows an owner from an empty server to a cluster. Each `shown` runs the example in one section of the manual.
# shellcheck disable=SC2034 # outside.sh uses the programs
mode=$1 pebble=$2 ntfy=$3
. "$REPO/tests/remote/lab.sh"
. "$REPO/tests/manual/outside.sh"
example() { python3 "$REPO/tests/manual/example.py" "$@"; }
run() { on "$host" env -C "$dir" "$@"; }

# shown PAGE HEADING [EXIT_CODE_PATTERN]: runs the example on $host in $dir.
shown() {
  local script code=0
  echo "--- ${SECONDS}s: $1: $2"
  script=$(example sh "$1" "$2")
  run timeout 300 bash -ec "$script" >output 2>&1 || code=$?
  cat output
  [[ $code =~ ^${3:-0}$ ]]
  example "$mode" "$1" "$2" <output >>differences
  echo "$1: $2" >>visited
}

connected_server server1 1
host=server1 dir=/srv/hello compose=server1/srv/hello/compose.yaml
mkdir server1/srv/hello
example yaml start/first-app 'Run your own Compose file' >$compose
run sh -c 'ip link add eth1 up type veth; ip link set veth0 up; ip address add 203.0.113.10/24 dev eth1'
run "$WORK/stead" setup
shown start/installation 'Log in from a browser'
shown start/first-app 'Install an app from the catalog'
shown start/first-app 'Run your own Compose file'
shown guides/apps 'See your apps'
shown guides/apps 'Find more apps'
shown guides/compose 'See what runs'
shown guides/images 'See the stored images'
shown guides/storage 'Find your data'
shown guides/access 'Invite a person'
shown guides/alerts 'Send alerts to your phone'
sed -i 's/expose: .*/ports: ["8080:80"]/' $compose
shown guides/compose 'Change the app'
shown guides/public-server 'Make a port public'
run stead compose up -no-public 8080
sed -i 's/ports: .*/expose: [80]/' $compose
run stead compose up
eventually prints '[Ii]nvit' run stead audit
shown guides/access 'See who changed what'

run sh -c 'stead backup init /mnt/backup && stead backup key >/mnt/recovery-key'
shown start/first-backup 'Check the result'
shown guides/backups 'Take a backup now'
run stead compose exec -T web sh -c 'echo Mistake >/usr/share/nginx/html/index.html'
shown start/first-restore 'Try a restore'
shown guides/restores 'Choose a backup'
shown guides/restores 'Restore a file or a folder'
shown guides/restores 'Get data back from the trash'

publish_nginx 1.28
sed -i '/image:/a\    x-stead-auto-update: minor\n    x-stead-auto-update-min-age: 3d\n    x-stead-auto-update-observe: 1s' $compose
run stead compose up
shown guides/changes 'Update an app'
run stead app update hello
shown guides/changes 'See what has changed'
shown guides/changes 'Undo an update'

example yaml guides/sleeping-apps 'Turn it on' >>$compose
run stead compose up
shown guides/sleeping-apps 'Turn it on'
run stead project wake hello
sed -i '/^x-stead-sleep/d' $compose
run stead compose up
shown guides/ingress 'Check your domains'
run stead app domain -detach hello web=typo.example.com
eventually prints 'DNS|resolve|record' run stead ingress cert list
shown guides/troubleshooting 'The certificate is missing'
run stead app domain -detach -remove typo.example.com hello
run stead compose stop
shown guides/troubleshooting 'A site is down'
run stead compose start
mkdir server1/srv/shop
echo 'services: {web: {image: "nginx:1.27", command: [sh, -c, "echo DATABASE_URL is not set; exit 1"]}}' >server1/srv/shop/compose.yaml
dir=/srv/shop run stead compose up || true
eventually prints 'Exited' run stead app status shop
shown guides/troubleshooting 'An app does not start'
run stead app delete -yes shop
# The other findings depend on the machine that runs the test.
shown guides/troubleshooting 'Check the server' '[012]'

git init -q -b main site
echo 'services: {web: {image: "nginx:1.27", restart: unless-stopped, expose: [80]}}' >site/compose.yaml
git -C site add .
git -C site -c user.name=Anna -c user.email=anna@example.com commit -qm 'Add the site'
git clone -q --bare site www/anna/site.git
git -C www/anna/site.git update-server-info
shown guides/git 'Add a repository'
run stead git remove site
for app in site ntfy; do run stead app delete -yes -volumes $app; done

run sh -c 'stead job init; mkdir jobs; cp example.nomad.hcl jobs; printf secret >password.txt'
shown guides/jobs 'Preview a change' 1
shown guides/migration 'Check your job files'
shown guides/vault 'Store a secret'
shown guides/monitoring 'Check the servers'
mkdir -p server1/home/.cargo/bin
another_build server1/home/.cargo/bin/stead
shown guides/upgrade 'Preview the upgrade'

connected_server server9 9
host=server9 dir=/mnt
ln stead server9/bin
shown guides/disaster-recovery 'Preview a rebuild'
rm server9/bin/stead
host=laptop dir=/root
shown guides/remote-hosts 'Install or upgrade a host'
shown guides/moving-data 'Move to new hardware'
host=server9 dir=/srv/hello
run sh -c 'stead node eligibility -enable "$(stead node status | awk "/server1/ { print \$1 }")"'
shown guides/nodes 'See your nodes'
example yaml guides/failover 'Request a copy' >>server9/srv/hello/compose.yaml
run stead compose up
eventually prints current run stead job standby
shown guides/failover 'Request a copy'
shown guides/failover 'Fail over'

# No page may show output that this scenario does not produce.
diff <(example list | sort) <(sort visited)
cat differences
[ ! -s differences ]
