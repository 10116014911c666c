#!/usr/bin/env bash
# Every view of a job names the ports that stead closes to the internet, and its hint opens them.
# shellcheck source-path=SCRIPTDIR source=functions.sh
. "$HARNESS/../jobs/functions.sh"

config=$'image = "bb:1"\ninit = true\nnetwork_mode = "host"\n'
config+='args = ["sh", "-c", "httpd -p 127.0.0.1:2019; sleep 2; exec httpd -f -p 80 -h /etc"]'
fetch() { on_lan curl -fsS -m 2 http://203.0.113.10/passwd; }
page() { curl -fsS "$STEAD_ADDR/ui/jobs/proxy@default"; }
closed='undeclared port 80 is closed to the internet'

lacks closed checked docker "$config"
ip address add 203.0.113.10/24 dev eth0
on_lan ip address add 203.0.113.1/24 dev eth0
restart_agent TERM
shows 'declares no port' checked docker "$config"
shows 'declares no port' stead job check -offline check.hcl

deploy proxy docker "$config"
eventually shows "$closed" stead job status proxy
lacks root fetch
shows "$closed" stead job check proxy.hcl
shows "$closed" stead doctor -config "$WORK/agent.hcl"
shows "$closed" page

line=$(stead job status proxy 2>&1 | grep -o 'port "p80" {.*}')
deploy proxy docker "$config" '' "$(block network "$line")"
eventually fetch
lacks closed stead job status proxy
lacks closed stead job check proxy.hcl
lacks 'closed to the internet' stead doctor -config "$WORK/agent.hcl"

deploy private docker $'image = "bb:1"\nargs = ["httpd", "-f", "-p", "81"]' '' "$(block network 'mode = "bridge"' 'port "web" { static = 81 }')"
shows 'host_network = "public"' stead job status private
shows 'closed to the internet: port .web. of job .private.' stead doctor -config "$WORK/agent.hcl"
