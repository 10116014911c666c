# A service with two instances that serves its version number. Run it again with another version:
# the new instances replace the old ones one at a time, and proxies that discover the service
# (caddy.hcl, nginx.hcl) fail no request.

variable "version" {
  type    = string
  default = "1"
}

variable "image" {
  type    = string
  default = "docker.io/library/busybox:1"
}

job "app" {
  update {
    max_parallel     = 1
    min_healthy_time = "0s"
  }

  group "app" {
    count = 2

    # Lets requests in flight complete before an instance stops.
    shutdown_delay = "1s"

    network {
      mode = "bridge"

      port "http" {
        to = 8080
      }
    }

    service {
      name     = "app"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/"
        interval = "5s"
        timeout  = "1s"
      }
    }

    task "httpd" {
      driver = "container"

      template {
        destination = "local/index.html"
        data        = "version ${var.version}\n"
      }

      config {
        image   = var.image
        command = "busybox"
        args    = ["httpd", "-f", "-p", "8080", "-h", "/local"]
        init    = true # as PID 1, busybox httpd would ignore the stop signal
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
