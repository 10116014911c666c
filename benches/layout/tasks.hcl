variable "image" { type = string }
variable "count" { type = number }

job "tasks" {
  update { min_healthy_time = "1s" }

  group "app" {
    count = var.count
    network {
      mode = "bridge"
      port "http" { to = 80 }
    }
    ephemeral_disk { size = 250 }

    task "container" {
      driver = "container"
      config {
        image = var.image
        ports = ["http"]
      }
      resources { memory = 128 }
    }

    task "command" {
      driver      = "raw_exec"
      kill_signal = "SIGTERM"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo started; exec sleep 1000"]
      }
      logs { max_files = 1 }
      resources { memory = 128 }
    }
  }
}
