# First create the variable nomad/jobs/postgres with the key "password".
# The task waits for it.
job "postgres" {
  group "postgres" {
    shutdown_delay = "2s"

    network {
      mode = "bridge"

      port "db" {
        to = 5432
      }
    }

    service {
      name     = "postgres"
      port     = "db"
      provider = "nomad"

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "postgres" {
      driver = "docker"

      config {
        image = "postgres:17"
        ports = ["db"]

        # The volume is created on first use, and outlives the job.
        mount {
          type   = "volume"
          source = "postgres-data"
          target = "/var/lib/postgresql/data"
        }
      }

      template {
        destination          = "secrets/env"
        env                  = true
        error_on_missing_key = true
        data                 = <<-END
          {{- with nomadVar "nomad/jobs/postgres" }}
          POSTGRES_PASSWORD={{ .password.Value | toJSON }}
          {{- end }}
        END
      }

      resources {
        cpu    = 300 # MHz
        memory = 512 # MiB
      }
    }
  }
}
