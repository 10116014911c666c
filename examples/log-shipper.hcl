# A task with a sidecar that ships its logs. The leader task exits first, and the sidecar then has
# its kill_timeout to ship the remaining lines.

variable "image" {
  type    = string
  default = "docker.io/library/busybox:1"
}

job "log-shipper" {
  type = "batch"

  group "app" {
    task "app" {
      driver = "container"
      leader = true

      config {
        image   = var.image
        command = "busybox"
        args    = ["sh", "-c", "for n in 1 2 3; do echo line $n; done; sleep 2; echo the last line"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }

    task "shipper" {
      driver       = "container"
      kill_timeout = "30s"

      lifecycle {
        hook    = "poststart"
        sidecar = true
      }

      # Vector, Promtail or Fluent Bit would read the same files. This script only copies them.
      template {
        destination = "local/ship.sh"
        data        = <<-END
          ship() { cat /alloc/logs/app.stdout.* > /alloc/data/shipped; }
          trap 'ship; exit 0' INT TERM
          while :; do ship; sleep 1 & wait $!; done
        END
      }

      config {
        image   = var.image
        command = "busybox"
        args    = ["sh", "/local/ship.sh"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
