# shellcheck shell=bash
# shellcheck source=tests/it/ingress/sleep/functions.sh
. "$(dirname "$0")/functions.sh"

# The app's lookups of its own name must not keep it awake.
cat >demo.hcl <<END
job "demo" {
  meta { stead_sleep_after = "3s" }
  update { min_healthy_time = "0s" }
  group "app" {
    network { mode = "bridge" }
    service {
      name         = "app"
      port         = "8080"
      address_mode = "alloc"
      tags         = ["ingress=app.internal"]
    }
    task "web" {
      driver = "docker"
      config {
        image           = "bb:1"
        args            = ["sh", "-c", "while sleep 0.5; do nslookup app.service.stead; done & exec sh /shared/serve web"]
        volumes         = ["$PWD/shared:/shared"]
        network_aliases = ["alias"]
      }
    }
  }
}
END
cat >client.hcl <<'END'
job "client" {
  update { min_healthy_time = "0s" }
  group "client" {
    network { mode = "bridge" }
    task "client" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image = "bb:1"
        args  = ["sleep", "1000"]
      }
    }
  }
}
END
stead job run demo.hcl
stead job run client.hcl
client() { stead alloc exec -i=false -t=false -job client "$@"; }
call() { client wget -qO- "http://$1:8080"; }
for name in app app.default.service.stead app.service.consul alias; do
  eventually asleep web
  same "$name hello" "$name $(call $name)"
done

echo 'The connection waits for a start that outlasts the lookup.'
eventually asleep web
touch shared/delay-web
call app >response &
eventually prints SYN_SENT client netstat -tn
rm shared/delay-web
wait $!
same hello "$(<response)"
