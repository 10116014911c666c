# A crash loop: nothing listens on the port that the task connects to.
job "feed-reader" {
  ui {
    description = "Fetches news feeds"
  }

  update {
    healthy_deadline  = "23h"
    progress_deadline = "24h"
  }

  group "reader" {
    network {
      mode = "bridge"
    }

    restart {
      attempts = 10
      interval = "30m"
      delay    = "2m"
      mode     = "delay"
    }

    task "fetch" {
      driver = "docker"

      config {
        image   = "busybox:1.35"
        command = "sh"
        args    = ["/local/fetch.sh"]
      }

      env {
        DATABASE_PORT = "5433"
      }

      template {
        destination = "local/fetch.sh"
        data        = <<-END
          printf '\033[32mINFO\033[0m  connecting to the database at 10.0.0.2:%s\n' "$DATABASE_PORT"
          nc -w 2 10.0.0.2 "$DATABASE_PORT" </dev/null
          printf '\033[31mFATAL\033[0m the database is unreachable; check DATABASE_PORT\n' >&2
          exit 1
        END
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
