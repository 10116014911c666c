job "redis" {
  ui {
    description = "Cache and job queue"
  }

  update {
    min_healthy_time = "1s"
  }

  group "cache" {
    network {
      mode = "bridge"

      port "redis" {
        static = 6379
      }
    }

    service {
      name     = "redis"
      provider = "nomad"
      port     = "redis"

      check {
        type     = "tcp"
        interval = "15s"
        timeout  = "5s"
      }
    }

    task "redis" {
      driver = "docker"

      config {
        image   = "redis:7.0"
        command = "redis-server"
        args    = ["/secrets/redis.conf"]

        mount {
          type   = "volume"
          source = "redis-data"
          target = "/data"
        }
      }

      template {
        destination = "secrets/redis.conf"
        data        = <<-END
          requirepass {{ with nomadVar "nomad/jobs/redis" }}{{ .password }}{{ end }}
          dir /data
          save 300 1
          hz 2
        END
      }

      resources {
        cpu    = 200
        memory = 64
      }
    }

    # Writes a varying number of expiring keys, so that the graphs have a shape.
    task "warmer" {
      driver = "docker"

      lifecycle {
        hook    = "poststart"
        sidecar = true
      }

      config {
        image   = "redis:7.0"
        command = "sh"
        args    = ["/local/warm.sh"]
        init    = true
      }

      template {
        destination = "secrets/env"
        env         = true
        data        = "REDISCLI_AUTH={{ with nomadVar \"nomad/jobs/redis\" }}{{ .password }}{{ end }}"
      }

      template {
        destination = "local/warm.sh"
        data        = <<-END
          while sleep 20; do
            now=$(date +%s)
            keys=$((now / 60 % 17 * 6 + RANDOM % 30 + 1))
            for key in $(seq $keys); do
              printf 'SETRANGE page:%s:%s 30000 x\nEXPIRE page:%s:%s 240\n' $now $key $now $key
            done | redis-cli >/dev/null
            printf '\033[2m%s\033[0m \033[32mINFO\033[0m cached pages \033[36mcount\033[0m=%s\n' "$(date +%T)" $keys
          done
        END
      }

      action "count-keys" {
        command = "redis-cli"
        args    = ["DBSIZE"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
