job "web" {
  # Go back to the previous version if an update is unhealthy.
  update {
    auto_revert = true
  }

  group "web" {
    count          = 1
    shutdown_delay = "2s"

    network {
      mode = "bridge"

      # A free port on the host, which the internet cannot reach.
      port "http" {
        to = 80
      }
    }

    service {
      name     = "web"
      port     = "http"
      provider = "nomad"

      check {
        type     = "http"
        path     = "/"
        interval = "10s"
        timeout  = "2s"
      }
    }

    task "nginx" {
      driver = "docker"

      config {
        image = "nginx:1"
        ports = ["http"]
      }

      resources {
        cpu    = 100 # MHz
        memory = 128 # MiB
      }
    }
  }
}
