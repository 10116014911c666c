# A database that only Connect reaches: it listens on loopback, and publishes no port.

job "db" {
  group "db" {
    network {
      mode = "bridge"
    }

    service {
      name = "db"
      port = "6379"

      connect {
        sidecar_service {}
      }

      check {
        type     = "script"
        task     = "redis"
        command  = "redis-cli"
        args     = ["ping"]
        interval = "5s"
        timeout  = "5s"
      }
    }

    task "redis" {
      driver = "docker"

      config {
        image   = "docker.io/library/redis:7"
        command = "redis-server"
        args    = ["--bind", "127.0.0.1", "--save", ""]
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
