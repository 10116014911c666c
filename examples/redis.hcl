# Redis with a password from a variable, so that the job file contains no secret:
#
#   stead var put nomad/jobs/redis password=secret
#   stead job run examples/redis.hcl
#
# The task waits for the variable, and restarts when the password changes.

variable "image" {
  type    = string
  default = "docker.io/library/redis:7"
}

job "redis" {
  group "redis" {
    network {
      mode = "bridge"

      port "redis" {
        static = 6380
        to     = 6379
      }
    }

    service {
      name     = "redis"
      provider = "nomad"
      port     = "redis"

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "1s"
      }
    }

    task "redis" {
      driver = "container"

      template {
        # secrets/ is held in memory, and is private to the task.
        destination = "secrets/redis.conf"
        data        = <<-END
          {{- with nomadVar "nomad/jobs/redis" }}
          requirepass {{ .password }}
          {{- end }}
          dir /alloc/data
        END
      }

      config {
        image   = var.image
        command = "redis-server"
        args    = ["/secrets/redis.conf"]
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
