# A service that uses most blocks of the job specification.
job "shop" {
  datacenters = ["dc1", "edge-*"]
  priority    = 70

  meta {
    team = "checkout"
  }

  constraint {
    attribute = "${attr.kernel.name}"
    value     = "linux"
  }

  update {
    max_parallel     = 2
    canary           = 1
    min_healthy_time = "15s"
    healthy_deadline = "2m30s"
    auto_revert      = true
  }

  group "web" {
    count          = 3
    shutdown_delay = "5s"

    spread {
      attribute = "${node.datacenter}"
      weight    = 80
      target "dc1" {
        percent = 60
      }
    }

    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
      port "metrics" {
        static = 9102
      }
    }

    volume "uploads" {
      type      = "host"
      source    = "shop-uploads"
      read_only = true
    }

    service {
      name     = "shop"
      provider = "nomad"
      port     = "http"
      tags     = ["public", "v2"]

      check {
        type     = "http"
        path     = "/healthz"
        interval = "10s"
        timeout  = "1500ms"

        check_restart {
          limit = 3
          grace = "1m"
        }
      }
    }

    restart {
      attempts = 4
      interval = "1h"
      mode     = "delay"
    }

    task "migrate" {
      driver = "docker"
      lifecycle {
        hook = "prestart"
      }
      config {
        image = "example.com/shop:2.1"
        args  = ["migrate"]
      }
    }

    task "server" {
      driver       = "docker"
      kill_timeout = "20s"

      config {
        image = "example.com/shop:2.1"
        ports = ["http", "metrics"]
      }

      env {
        LISTEN = "0.0.0.0:${NOMAD_PORT_http}"
      }

      artifact {
        source      = "https://example.com/theme.tar.gz"
        destination = "local/theme"
      }

      template {
        destination   = "local/db.conf"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        data          = <<-EOT
          {{ range nomadService "db" }}
            host = {{ .Address }}
          {{ end }}
        EOT
      }

      volume_mount {
        volume      = "uploads"
        destination = "/srv/uploads"
      }

      resources {
        cpu        = 250
        memory     = 128
        memory_max = 512
      }
    }
  }
}
