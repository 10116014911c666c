# The variables select the change to plan.
variable "count" {
  default = 2
}
variable "release" {
  default = "1.0"
}
variable "owner" {
  default = "payments"
}
variable "memory" {
  default = 64
}
variable "canary" {
  default = 0
}
variable "rack" {
  default = "r1"
}

job "api" {
  group "api" {
    count          = var.count
    shutdown_delay = "1ms"

    constraint {
      attribute = "${meta.rack}"
      value     = var.rack
    }

    update {
      max_parallel     = 1
      canary           = var.canary
      min_healthy_time = "10ms"
    }

    service {
      name     = "api"
      provider = "nomad"
      tags     = [var.owner]
    }

    task "server" {
      driver = "mock_driver"
      config {
        run_for = "1h"
      }
      env {
        RELEASE = var.release
      }
      resources {
        cpu    = 100
        memory = var.memory
      }
    }
  }
}
