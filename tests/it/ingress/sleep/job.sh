# shellcheck shell=bash
# shellcheck source=tests/it/ingress/sleep/functions.sh
. "$(dirname "$0")/functions.sh"

cat >demo.hcl <<END
job "demo" {
  meta { stead_sleep_after = "2s" }
  update { min_healthy_time = "0s" }
  group "app" {
    restart { attempts = 0 }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    network {
      mode = "bridge"
      port "http" { to = 8080 }
    }
    service {
      name     = "app"
      provider = "nomad"
      port     = "http"
      tags     = ["ingress=app.internal"]
      check {
        type     = "http"
        path     = "/"
        interval = "1h"
        timeout  = "30s"
        check_restart { limit = 1 }
      }
    }
    task "sidecar" {
      driver = "docker"
      lifecycle {
        hook    = "prestart"
        sidecar = true
      }
      config {
        image = "bb:1"
        args  = ["sh", "-c", "trap exit TERM; sleep 1000 & wait"]
      }
    }
    task "web" {
      driver = "docker"
      config {
        image   = "bb:1"
        args    = ["sh", "/shared/serve", "web"]
        volumes = ["$PWD/shared:/shared"]
      }
      template {
        data        = "TEXT={{ with nomadVar \"nomad/jobs/demo\" }}{{ .text }}{{ end }}"
        destination = "local/env"
        env         = true
      }
    }
  }
}
END
variant() { sed "$1" demo.hcl >variant.hcl && stead job plan variant.hcl 2>&1; }
prints 'invalid meta .stead_sleep_after.: expected a duration' variant 's/"2s"/"soon"/'
prints 'never sleeps: no route' variant '/ingress=/d'
prints 'never sleeps: group "app" publishes port 8080' variant 's/to = 8080/static = 8080/'

stead var put nomad/jobs/demo text=one
stead job run demo.hcl
alloc=$(allocs | jq -r '.[0].ID')
eventually asleep sidecar web
same running "$(allocs | jq -r '.[0].ClientStatus')"

echo 'A changed template starts nothing, and applies at the next wake.'
stead var put -force nomad/jobs/demo text=two
eventually prints two stead alloc fs "$alloc" web/local/env
same 'start web,stop web' "$(log)"
same two "$(get '')"

echo 'An exec session and a direct connection keep the app awake.'
eventually asleep sidecar web
: >shared/log
stead alloc exec -task web "$alloc" sh -c 'echo a >/www/layer; until [ -e /shared/leave ]; do sleep 0.1; done' &
eventually prints '^a$' get layer
address=$(curl -fsS "$STEAD_ADDR/v1/service/app" | jq -r '.[0] | "\(.Address)/\(.Port)"')
exec 3<>"/dev/tcp/$address"
touch shared/leave
wait $!
eventually prints 'Not sleeping: a connection' events
same 'start web' "$(log)"
exec 3>&-
eventually asleep sidecar web
same 'start web,stop web' "$(log)"
same survived "$(stead alloc exec -task web "$alloc" sh -c 'sleep 6; echo survived')"

echo 'The layer survives a sleep and a reboot, and a restart resets it.'
eventually asleep sidecar web
reboot_node
same 'a 0' "$(get layer) $(restarts)"
eventually asleep sidecar web
stead alloc restart "$alloc"
eventually prints 404 get layer

echo 'A template with its address wakes the app before the client starts, and keeps it awake.'
eventually asleep sidecar web
cat >client.hcl <<'END'
job "client" {
  group "client" {
    task "client" {
      driver = "docker"
      config {
        image = "bb:1"
        args  = ["sh", "-c", "trap exit TERM; wget -qO- $URL; sleep 1000 & wait"]
      }
      template {
        data        = "URL={{ range nomadService \"app\" }}{{ .Address }}:{{ .Port }}{{ end }}"
        destination = "local/env"
        env         = true
      }
    }
  }
}
END
stead job run -detach client.hcl
eventually prints 'Not sleeping: .*job "client" has the address' events
same two "$(stead alloc logs -job client)"
asleep ''
stead job stop -detach -purge client

echo 'A drain stops a sleeping allocation without a start.'
eventually asleep sidecar web
: >shared/log
stead node drain -self -enable -yes
eventually prints 'Client Status *= complete' stead alloc status "$alloc"
same '' "$(log)"
stead node eligibility -self -enable
eventually prints two get ''

echo 'A failed wake is not final.'
eventually asleep sidecar web
touch shared/break-web
prints '^50[23]$' get '' -o /dev/null -w '%{http_code}'
eventually prints 'web: Wake Failure: .*Exit Code: 3' events
eventually asleep sidecar web
rm shared/break-web
eventually prints two get ''
stead job scale -detach demo 0
eventually prints 'runs on no node' curl -s -X PUT "$STEAD_ADDR/v1/ingress/wake?job=demo"

echo 'A wake fails while a part of the job has no node.'
stead var put nomad/jobs/pair text=one
sed 's/demo\(.\?"\)/pair\1/; s/app.internal/pair.internal/; s/group "app" {/&\ncount = 2\nconstraint { distinct_hosts = true }/' demo.hcl >pair.hcl
stead job run -detach pair.hcl
eventually prints 'waits for a node' curl -s -X PUT "$STEAD_ADDR/v1/ingress/wake?job=pair"
