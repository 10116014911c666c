# Also the source of the demo's traffic. The number of requests rises and falls, so that the graphs have a shape.
job "uptime" {
  namespace = "monitoring"

  ui {
    description = "Probes the public sites through the proxy"
  }

  update {
    min_healthy_time = "1s"
  }

  group "uptime" {
    network {
      mode = "bridge"
    }

    task "probe" {
      driver = "docker"

      config {
        image   = "busybox:1.35"
        command = "sh"
        args    = ["/local/probe.sh"]
        init    = true
      }

      template {
        destination = "local/probe.sh"
        data        = <<-END
          log() { printf '\033[2m%s\033[0m \033[%sm%-5s\033[0m %s \033[36murl\033[0m=%s\n' "$(date +%FT%TZ)" "$@"; }
          probe() {
            if wget -q -O /dev/null -U uptime/1.0 --header "Host: $1.example.com" "http://proxy.default.service.stead$2" 2>/dev/null; then
              log 32 INFO "site is up" "http://$1.example.com$2"
            else
              log $3 $4 "request failed" "http://$1.example.com$2"
            fi
          }
          log 32 INFO "probing 2 sites through" http://proxy.default.service.stead
          while sleep 5; do
            minute=$(($(date +%s) / 60 % 22 - 11))
            for _ in $(seq $((minute * minute / 30 + RANDOM % 2 + 1))); do probe blog / 31 ERROR; done
            probe wiki / 31 ERROR
            [ $((RANDOM % 8)) != 0 ] || probe blog /feed.xml 33 WARN
          done
        END
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
