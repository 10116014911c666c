job "postgres" {
  priority = 70

  ui {
    description = "Shared database"
  }

  update {
    min_healthy_time = "1s"
  }

  group "db" {
    network {
      mode = "bridge"

      port "db" {
        static = 5432
      }
    }

    service {
      name     = "postgres"
      provider = "nomad"
      port     = "db"

      check {
        type     = "tcp"
        interval = "15s"
        timeout  = "5s"
      }
    }

    task "postgres" {
      driver      = "docker"
      kill_signal = "SIGINT"

      config {
        image   = "postgres:15"
        command = "sh"
        args    = ["-e", "/local/start.sh"]

        mount {
          type   = "volume"
          source = "pgdata"
          target = "/var/lib/postgresql/data"
        }
      }

      env {
        PGDATA = "/var/lib/postgresql/data"
        PGHOST = "/tmp"
      }

      template {
        destination = "secrets/password"
        data        = "{{ with nomadVar \"nomad/jobs/postgres\" }}{{ .password }}{{ end }}"
      }

      template {
        destination = "local/start.sh"
        data        = <<-END
          [ -e "$PGDATA/PG_VERSION" ] || initdb --no-sync --auth-local trust --auth-host scram-sha-256 --pwfile /secrets/password
          exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp -c shared_buffers=32MB -c jit=off
        END
      }

      resources {
        cpu    = 500
        memory = 256
      }
    }
  }
}
