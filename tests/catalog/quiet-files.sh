# shellcheck shell=bash source-path=SCRIPTDIR
# Usual Compose files give no warning. A real one appears once, and a plan names the restarts.
# shellcheck disable=SC2016 # variables of Compose
# shellcheck source=functions.sh
. "$HARNESS/../catalog/functions.sh"

image bb:2 '{"Env": ["PATH=/bin", "RELEASE=2"]}'
write() {
  cat >compose.yaml <<END
version: "3.8"
x-base: &base {image: "bb:1", command: sleep 999, init: true}
services:
  db: {<<: *base, volumes: ["data:/data"]}
  web: {<<: *base, $1}
volumes: {data: {labels: [a=b]}}
networks: {default: {driver: overlay, labels: [a=b]}}
END
}
lacks() { ! grep -E -- "$1" said; }

while read -r keys; do
  write "$keys"
  quiet compose up -dry-run
  quiet stead project apply -dry-run pasted compose.yaml
done <<'END'
volumes: ["./html:/html", "/var/run/docker.sock:/var/run/docker.sock:ro"]
labels: [com.centurylinklabs.watchtower.enable=true], annotations: [a=b]
logging: {driver: json-file, options: {max-size: 10m, tag: web, compress: "true"}}
deploy: {mode: global, placement: {constraints: [node.role==manager]}, update_config: {failure_action: rollback}}
develop: {watch: [{action: rebuild, path: .}]}, security_opt: ["label:disable", "no-new-privileges:true"]
environment: ["PROMPT=$${USER}", "FORMAT=$${level.name}"], stop_grace_period: 5m, mem_limit: 64m
network_mode: host, cap_add: [NET_ADMIN], pid: host
privileged: true
END
grep '^  `web` gets .*privileged' said

write 'ports: ["8080:80"], cap_add: [NET_ADMIN]'
quiet compose up -d
lacks '^web-1'
quiet compose up -d
lacks 'hint|gets|restart'

# The undo pins the image.
write 'image: "bb:2"'
quiet compose up -d
grep 'web  *update, restarts' said
grep 'db  *unchanged$' said
quiet stead undo -yes demo
write 'scale: 1'
quiet compose up -d
write 'scale: 2'
quiet compose up -d
grep 'web  *update, no restart' said
compose down

for command in 'compose up -d' 'stead project apply pasted compose.yaml'; do
  read -ra apply <<<"$command"
  write $'cpu_count: 1,\n    environment: []'
  "${apply[@]}" 2>&1 | tee said
  [ "$(grep -c warning said)" = 1 ]
  write $'cpu_count: 1,\n    environment: [A=1]'
  quiet "${apply[@]}"
  grep 'web  *update, restarts$' said
  grep '^ Container .*-web-1 ' said
  write $'cpu_count: 1,\n    volumes: ["/missing.conf:/a.conf:ro"]'
  "${apply[@]}" -dry-run 2>&1 | tee said
  grep '^warning: service "web" .* does not exist on the node' said
  lacks cpu_count
done
