# shellcheck shell=bash disable=SC2016
# Argument: one of the functions below. Each checks as a visitor that an app keeps its protection.
# agent: acl { enabled = true }
# agent: ingress { traefik_tags = true }
# shellcheck source=tests/it/changes/visitors.sh
. "$HARNESS/../it/changes/visitors.sh"
shows() { eventually prints "$1" stead app status "$APP"; }

vpn() {
  site web
  edit '.services.web += {network_mode: "service:vpn", "x-stead-login": true} | del(.services.web.expose) |
    .services.vpn = {image: "bb:1", init: true, command: "sleep 999", expose: [80]}'
  exits 0 'the login has no effect, because no domain leads to `web`' compose up
  exits 0 'https://demo.internal.*login' compose up -domain vpn=demo.internal
  gets 401 neighbour demo.internal
  shows 'https://demo.internal \(login\)'
  edit '.services.web["x-stead-login"] = "yes"'
  exits 0 'admits only Admins and people with a policy named `yes`' compose up -dry-run
  edit 'del(.services.web["x-stead-login"])'
  exits 0 'risk: .*login' compose up -dry-run

  # The port may belong to either service.
  edit '.services.web["x-stead-login"] = "family" | .services.other = (.services.web | .command = "sleep 999" | .["x-stead-login"] = "friends")'
  exits 0 'has `ingress.login=stead-admin`' compose up -yes
  gets 401 neighbour demo.internal
}

renamed() {
  site web
  serve_git
  follow -domain demo.internal
  switch web true
  gets 401 neighbour demo.internal
  rename app
  commit
  stead git deploy demo
  is "$(stead app domain -json demo | jq -r '.[0]' | sed 's/[:=].*//')" app
  gets 401 neighbour demo.internal

  # A domain that is removed and added again has the login, and so has a further one.
  stead app domain -yes -remove demo.internal demo
  rename www
  edit '.services.www.expose += [81]'
  commit
  stead git deploy demo
  stead app domain -yes demo www:80=demo.internal
  exits 0 'access +https://second.internal +login' stead app domain -yes demo second.internal
  for host in demo second; do gets 401 neighbour "$host.internal"; done
  switch www false | grep 'risk: .*login'
  gets 200 stranger demo.internal
}

undone() {
  site web
  edit '.services.web["x-stead-login"] = true'
  apply
  stead app domain -yes demo demo.internal
  edit 'del(.services.web["x-stead-login"])'
  exits 0 'access +https://demo.internal +public.*was login' apply -yes
  gets 200 stranger demo.internal
  exits 0 'access +https://demo.internal +login.*was public' stead undo -yes demo
  gets 401 stranger demo.internal
  # The undo of that undo would open the app, so it takes the owner's request.
  stead undo -yes demo || true
  gets 401 stranger demo.internal
  exits 0 'risk: .*login' stead undo -yes -old-access -to 3 demo
  gets 200 stranger demo.internal
}

passwords() {
  site web
  password demo.internal old
  apply
  stead backup init "$WORK/repository"
  password demo.internal new
  edit '.services.web.environment.THEME = "dark"'
  apply -yes
  for command in 'undo -yes demo' 'app env demo TITLE=a' 'backup restore -yes -job demo' 'app env demo TITLE=b'; do
    # shellcheck disable=SC2086
    stead $command
    gets 200 new demo.internal
    gets 401 old demo.internal
  done
}

rolled_back() {
  site web
  password p.internal old
  apply
  image bb:2 '{"Entrypoint": ["false"]}'
  password p.internal new
  edit '.services.web |= (.image = "bb:2" | .labels["ingress.private"] = "true")'
  exits 1 'previous version was restored' apply -yes
  for _ in 1 2; do
    gets 401 neighbour p.internal
    gets 403 new p.internal
    eventually prints 200 visit -u anna:new -o /dev/null -w '%{http_code}' https://p.internal/
    stead app env demo "TITLE=$SECONDS"
  done
}

add_public_address() {
  ip address add 203.0.113.2/32 dev eth0
  on_lan ip route add 203.0.113.2 dev eth0 src 203.0.113.9
  restart_agent TERM
}
port_gives() { eventually prints "$1" on_lan sh -c 'curl -s -m 2 -o /dev/null -w "%{http_code}" http://203.0.113.2:8080/ || true'; }

failed() {
  add_public_address
  site web
  edit 'del(.volumes, .services.web.volumes) | .services.web |= (.ports = ["8080:80"] | .command[2] |= "mkdir /data; " + .)'
  compose up -domain web=demo.internal -public web:8080
  port_gives 200
  edit '.services.web |= (.command = ["false"] | .["x-stead-login"] = true)'
  exits 1 'previous version was restored' compose up -no-public 8080
  port_gives 000
  gets 401 stranger demo.internal
  shows 'port 8080 \(private\)'
}

directory() {
  add_public_address
  site web
  edit '.services.web |= (.ports = ["8080:80"] | .["x-stead-login"] = true)'
  compose up -domain web=demo.internal
  compose up -public web:8080
  exits 0 'port 8080 +private.*was public' stead undo -yes demo
  port_gives 000
  rename app
  compose up -yes
  gets 401 stranger demo.internal
  stead undo -yes demo
  gets 401 stranger demo.internal
}

reverted() {
  site web
  password p.internal one
  compose up
  cp compose.yaml "$WORK/first"
  edit '.services.web |= (.environment.A = "1" | .labels += {"traefik.http.routers.api.rule": "Host(`api.internal`)", "traefik.http.routers.api.tls": "true"})'
  compose up -yes
  exits 0 'keeps the route `traefik.http.routers.api.rule`' stead undo -yes demo
  gets 200 stranger api.internal
  cp "$WORK/first" compose.yaml
  compose up
  gets '000|404' stranger api.internal
  gets 200 one p.internal
}

routes() {
  add_public_address
  site web
  password p.internal one
  edit '.services.web.ports = [{target: 80, published: 8080, "x-stead-public": true}]'
  compose up -domain web:80=demo.internal
  site web
  edit '.services.web.command = ["false"]'
  exits 1 'previous version was restored' compose up -yes
  gets 200 one p.internal
  shows 'port 8080 \(private\)'

  site web
  edit '.services.web.command[2] += " -p 81"'
  compose up -yes -domain web:81=demo.internal
  stead undo -yes demo
  gets 200 stranger demo.internal
  stead app domain -yes -remove demo.internal demo
  stead app env demo A=1
  exits 0 'demo.internal is still not served.*-old-access' stead undo -dry-run -keep-data -to 1 demo
}

deleted() {
  site web
  compose up -domain web=demo.internal
  stead backup init "$WORK/repository"
  switch web true
  stead project delete -yes demo
  stead backup restore -yes -job demo
  gets 401 stranger demo.internal
  compose up
  gets 401 stranger demo.internal
  compose down -volumes
  stead backup restore -yes -job demo
  gets 401 stranger demo.internal

  # A new app of that name starts without the old one's record.
  compose down -volumes
  exits 0 'https://demo.internal.*everyone' compose up -yes -domain web=demo.internal
  gets 200 stranger demo.internal
}

"$1"
