#!/usr/bin/env bash
# The steps of people.rs, with curl as the browser. All hosts share the working directory, and so each browser's cookies.
UI=${UI:-https://ui.test}
PASSWORD='correct horse battery'

# expect TEXT COMMAND…: fails unless the command prints the text.
expect() {
  local out
  out=$("${@:2}" 2>&1) || true
  [[ $out == *"$1"* ]] || { echo "expected '$1' from ${*:2}: ${out:0:1500}" >&2; return 1; }
}

soon() {
  local deadline=$((SECONDS + 40))
  until "$@" 2>/dev/null; do
    [ $SECONDS -lt $deadline ] || { "$@"; return; }
    sleep 0.2
  done
}

# get BROWSER URL [OPTION…]: sends a request to this host's ingress, from the address in FROM.
get() {
  curl -sk -m 30 --noproxy '*' --connect-to ::127.0.0.1: --interface "${FROM:-127.0.0.1}" -H 'Accept: text/html' \
    -H "X-Real-Ip: 192.0.2.$((RANDOM % 250))" -b "$1.jar" -c "$1.jar" "${@:2}"
}

# post BROWSER PAGE FIELD…: sends a form as the UI's script does.
post() {
  local csrf out field fields=(-d '')
  for field in "${@:3}"; do fields+=(--data-urlencode "$field"); done
  csrf=$(get "$1" "$UI/ui/login" | grep -oP 'csrf-token" content="\K[^"]+')
  touch "$1.key"
  out=$(get "$1" "$UI/ui/$2" -H "X-Stead-CSRF: $csrf" -H "X-Stead-Origin-Key: $(<"$1.key")" "${fields[@]}")
  if [[ $out =~ \"originKey\":\"([^\"]+) ]]; then echo "${BASH_REMATCH[1]}" >"$1.key"; echo "logged in"; fi
  echo "$out"
}

secret() { grep -oP '#link=\K\w+'; }
accept() { post "$1" login/welcome "name=$1" "link=$2" "new-password=$PASSWORD"; }
log_in() { post "$1" login/password "name=$2" "password=${3:-$PASSWORD}"; }
add() { expect "logged in" accept "$1" "$(stead user invite -role "$2" | secret)"; }
is_in() { expect "Logged in as" get "$1" "$UI/ui/profile"; }
is_out() { expect "/ui/login" get "$1" "$UI/ui/profile" -o /dev/null -w '%{redirect_url}'; }
id_of() { stead user list -t "{{range .}}{{if eq .Name \"$1\"}}{{.ID}}{{end}}{{end}}"; }

# Runs while the name does not resolve to this host.
setup_without_dns() {
  expect "without a scheme" stead setup -ui-host "$UI"
  local code=0
  stead setup -ui-host "${UI#*//}" >first || code=$?
  [ "$code" = 2 ]
  for text in "is not ready yet" "does not resolve" "$UI/ui/welcome#link="; do expect "$text" cat first; done
}

setup_with_dns() {
  echo "10.0.0.1 ${UI#*//}" >>/etc/hosts
  stead setup -ui-host "${UI#*//}" >second
  expect $'stead is running.\nOpen this link' cat second
  expect "Create account" curl -sS --noproxy '*' --cacert root.pem "$(grep -o 'https.*#link.*' second)"
  for link in "" "$(secret <first)"; do expect "already used" accept owner "$link"; done
  expect "Invalid name" accept '<b>' "$(secret <second)"
  expect "logged in" accept owner "$(secret <second)"
  is_in owner
  expect "An Admin exists already" stead setup -ui-host "${UI#*//}"
  for action in delete role reset; do expect "last Admin" post owner "people/$action" name=owner role=viewer; done
  expect "belongs to a user" post owner "access/tokens/$(id_of owner)/delete"
  expect '"SecretID": ""' stead acl token info -json "$(id_of owner)"
}

a_link_works_once() {
  local link
  link=$(stead user invite | secret)
  [ "$(for name in a b c d; do accept $name "$link" & done | grep -c '^logged in')" = 1 ]
  add deputy admin
  link=$(post deputy people/invite role=admin | secret | tail -n 1)
  stead user role deputy viewer
  expect "already used" accept late "$link"
  expect "denied" post deputy people/invite role=admin
  stead user role deputy admin
  link=$(post deputy people/invite role=admin | secret | tail -n 1)
  stead acl token delete "$(id_of deputy)"
  expect "already used" accept late "$link"
}

changes_by_hand() {
  local FROM=127.0.0.2
  add anna viewer
  stead acl policy delete stead-viewer
  expect "logged in" log_in phone anna
  stead acl policy info stead-viewer
  expect "Changed" post anna profile/password "password=$PASSWORD" new-password=0123456789
  is_in anna
  is_out phone
  stead acl token delete "$(id_of anna)"
  is_out anna
  expect "suspended" log_in anna anna 0123456789
  expect "logged in" accept anna "$(stead user reset anna | secret)"
}

a_restore_revives_no_session() {
  local UI=http://127.0.0.1:4646
  export STEAD_SNAPSHOT_PASSPHRASE=$PASSWORD
  for name in owner deputy; do add $name admin; done
  is_in deputy
  stead operator snapshot save before.snap
  stead user delete deputy
  expect "stead user list" stead operator snapshot restore before.snap
  is_out deputy
  expect "is too long" log_in owner "$(printf '%050000d' 0)"
  expect "logged in" log_in owner owner
}

a_full_disk_allows_logins() {
  local UI=http://127.0.0.1:4646 data=/var/lib/stead
  mkdir -p $data
  mount -t tmpfs -o size=256m,mode=711 none $data
  stead setup
  add owner admin
  expect "No space left" dd if=/dev/zero of=$data/filler bs=1M
  # Uses up the space that the log has reserved.
  { echo 'node { policy = "read" }'; printf '# %060000d\n' 0; } >large.hcl
  while stead acl policy apply "p$RANDOM" large.hcl; do :; done
  expect "password is wrong" log_in phone owner wrong
  for browser in phone laptop; do expect "logged in" log_in $browser owner; done
  cp laptop.jar copy.jar
  is_in copy
  post laptop logout
  is_out copy
  rm $data/filler
  is_in phone
  soon stead user reset owner
  is_out phone
}

# job NAME TASK: prints a job with one task.
job() { printf 'job "%s" {\ngroup "g" {\n%b\ntask "t" {\n%b\n}\n}\n}\n' "$1" "${3:-}" "$2"; }

# attach JOB RULES
attach() { printf '%b\n' "$2" | stead acl policy apply -namespace default -job "$1" attached -; }

operators_have_no_host_access() {
  stead user invite -role operator
  local token container='driver = "docker"\nconfig {\nimage = "127.0.0.1:1/none"\nvolume_driver = "local"\n'
  token=$(stead acl token create -policy stead-viewer -policy stead-operator -t '{{.SecretID}}')
  job monitor "$container"'privileged = true\nvolumes = ["shared:/a"]\n}' 'count = 0' >monitor.hcl
  job neighbour "$container"'volumes = ["shared:/a"]\n}' 'count = 0' >neighbour.hcl
  job plain "$container"'volumes = ["own:/a"]\n}' 'count = 0' >plain.hcl
  stead job run -detach monitor.hcl
  for file in monitor neighbour; do expect "needs the role Admin" stead job run -detach -token "$token" $file.hcl; done
  expect "needs the role Admin" stead var put -token "$token" nomad/jobs/monitor a=b
  stead job run -detach -token "$token" plain.hcl
  stead var put -token "$token" nomad/jobs/plain a=b

  local options run=(stead job run -detach -token "$token")
  for options in 'network_mode = "host"\nsysctl = { "net.ipv4.ip_forward" = "1" }\n}' \
    '}\nmeta {\nstead_hooks = jsonencode({ post_start = [{ args = ["true"], privileged = true }] })\n}'; do
    job other "$container$options" 'count = 0' | expect "needs the role Admin" "${run[@]}" -
  done
  sed '1s/.*/job "batch" {\ntype = "batch"\nparameterized {}/' monitor.hcl | stead job run -detach -
  expect "needs the role Admin" stead job dispatch -detach -token "$token" batch

  attach plain 'namespace "*" { policy = "read" }\nnode { policy = "read" }'
  "${run[@]}" plain.hcl
  for options in 'node { policy = "write" }' 'namespace "default" { capabilities = ["'{submit-job,read-fs}'"] }' \
    'namespace "default" {\nvariables {\npath "*" { capabilities = ["read"] }\n}\n}'; do
    attach plain "$options"
    expect 'ACL policy "attached"' "${run[@]}" plain.hcl
  done
  attach monitor 'namespace "default" {\nvariables {\npath "common/*" { capabilities = ["read"] }\n}\n}'
  expect "can read this variable" stead var put -token "$token" common/script a=b
  stead var put -token "$token" unrelated a=b
  stead vault allow -job monitor monitor secret/script
  expect "can read this variable" stead vault kv put -token "$token" secret/script a=b
  stead vault kv put -token "$token" secret/unrelated a=b
  stead consul kv put -token "$token" script a
  job keys "$container"'privileged = true\n}\ntemplate {\ndestination = "local/a"\ndata = "{{ key \\"script\\" }}"\n}' 'count = 0' |
    stead job run -detach -
  expect "can read this variable" stead consul kv put -token "$token" script b

  job shell 'driver = "exec"\nconfig {\ncommand = "/bin/sleep"\nargs = ["600"]\n}' | "${run[@]}" -
  local shell=(stead alloc exec -i=false -token "$token" -job shell /bin/echo opened)
  soon "${shell[@]}"
  attach shell 'node { policy = "write" }'
  expect "needs the role Admin" "${shell[@]}"
  stead var put nomad/jobs/shell a=b
  for name in shell keys; do stead job stop -purge -detach $name; done
  expect "need the role Admin" stead var get -token "$token" nomad/jobs/shell
  sed s/plain/keys/ plain.hcl | "${run[@]}" -
}

viewers_see_no_passwords() {
  local viewer reader path
  viewer=$(stead acl token create -policy stead-viewer -t '{{.SecretID}}')
  printf '%s "*" { policy = "read" }\n' namespace node_pool | stead acl policy apply reader -
  reader=$(stead acl token create -policy reader -t '{{.SecretID}}')
  job literal 'driver = "exec"\nconfig {\ncommand = "a"\nargs = ["hunter2"]\n}\nenv { KEY = "hunter2" }
    artifact { source = "https://anna:hunter2@127.0.0.1:1/a" }\naction "a" {\ncommand = "a"\nargs = ["hunter2"]\n}' 'count = 0' |
    sed '1a meta { key = "hunter2" }' | stead job run -detach -
  for path in job/literal{,/versions,/actions,'/submission?version=0'} {,node/pool/all/}'jobs?meta=true'; do
    expect hunter2 stead operator api -token "$reader" -X GET "/v1/$path"
    [[ $(stead operator api -token "$viewer" -X GET "/v1/$path") != *hunter2* ]]
  done
  expect KEY stead job inspect -token "$viewer" literal
}

# The app does not listen, so a request that passes the login gets 502.
route_logins_follow_the_user() {
  local FROM=127.0.0.3 ticket app=(get anna https://app.test/ -o /dev/null -w '%{http_code} %{redirect_url}')
  job app 'driver = "exec"\nconfig {\ncommand = "/bin/sleep"\nargs = ["600"]\n}' \
    'network {\nport "p" {}\n}\nservice {\nport = "p"\ntags = ["ingress=app.test login=stead-operator"]\n}' | stead job run -detach -
  soon expect "$UI" "${app[@]}"
  ticket=$(get anna https://app.test/ -L | grep -oP 'name="ticket" value="\K[^"]+')
  get anna "$(post anna login/site "ticket=$ticket" | grep -oP '"location":"\K[^"]+')"
  soon expect "502 " "${app[@]}"
  stead user role anna viewer
  soon expect "403 " "${app[@]}"
  expect "You are logged out" post anna logout
  soon expect "$UI" "${app[@]}"
  stead job stop -purge -detach app
}

# fail COUNT: enters wrong passwords from one address, for a user and for an unknown name.
fail() {
  local names=(owner nobody) n
  for ((n = 0; n < $1; n++)); do FROM=127.0.0.9 expect "The name or the password is wrong." log_in stranger "${names[n % 2]}" wrong; done
}

is_limited() {
  FROM=127.0.0.9 expect "Too many failed attempts" log_in stranger owner
  FROM=127.0.0.9 expect "logged in" log_in owner owner
  FROM=127.0.0.8 expect "logged in" log_in laptop owner
}
