variable "driver" { type = string }
variable "release" { type = string }

locals {
  # The tasks beside `main` run in the host's root, which Nomad does not have to copy.
  others = {
    setup   = { role = "once", hooks = ["prestart"], sidecar = false, signal = "" }
    worker  = { role = "other", hooks = [], sidecar = false, signal = "SIGUSR1" }
    shipper = { role = "other", hooks = ["poststart"], sidecar = true, signal = "" }
    cleanup = { role = "once", hooks = ["poststop"], sidecar = false, signal = "" }
  }
  mounts = { "/etc/shared" = false, "/srv/read-only" = true }
}

job "DRIVER" {
  meta { release = var.release }

  update { min_healthy_time = "1s" }

  group "g" {
    network {
      port "http" {}
    }

    volume "shared" {
      type   = "host"
      source = "shared"
    }

    task "main" {
      driver       = var.driver
      leader       = true
      kill_timeout = "20s"

      config {
        CONFIG
      }

      env { PLACE = "${NOMAD_TASK_DIR} on ${node.datacenter}" }

      dynamic "volume_mount" {
        for_each = { for path, read_only in local.mounts : path => read_only if var.driver != "raw_exec" }
        content {
          volume      = "shared"
          destination = volume_mount.key
          read_only   = volume_mount.value
        }
      }

      dynamic "artifact" {
        for_each = ["site", "local/site"]
        content {
          source      = "http://127.0.0.1:8000/site.tar.gz"
          destination = artifact.value
        }
      }

      dynamic "template" {
        for_each = ["eula.txt", "conf/app.conf", "etc/app/app.conf", "secrets/token"]
        content {
          destination = template.value
          data        = "{{ with nomadVar \"nomad/jobs\" }}{{ .text }}{{ end }} ${var.release}"
          change_mode = "noop"
        }
      }

      dynamic "template" {
        for_each = ["probe.sh", "task.sh"]
        content {
          destination = "local/${template.value}"
          data        = file(template.value)
        }
      }

      template {
        destination = "local/owned"
        data        = "RELEASE=${var.release}"
        env         = true
        perms       = "640"
        uid         = 65534
        gid         = 100
      }
    }

    dynamic "task" {
      for_each = local.others
      labels   = [task.key]
      content {
        driver       = "raw_exec"
        kill_signal  = task.value.signal
        kill_timeout = "20s"

        dynamic "lifecycle" {
          for_each = task.value.hooks
          content {
            hook    = lifecycle.value
            sidecar = task.value.sidecar
          }
        }

        config {
          command = "/bin/sh"
          args    = ["-c", "umask 0; . local/task.sh", "sh", task.value.role]
        }

        template {
          destination = "local/task.sh"
          data        = file("task.sh")
        }

        resources { memory = 32 }
      }
    }
  }
}
