job "backup" {
  type = "batch"

  ui {
    description = "Archives the media volume"
  }

  periodic {
    crons            = ["*/20 * * * *"]
    time_zone        = "Europe/Berlin"
    prohibit_overlap = true
  }

  group "backup" {
    volume "media" {
      type      = "host"
      source    = "media"
      read_only = true
    }

    task "tar" {
      driver = "docker"

      config {
        image   = "busybox:1.35"
        command = "sh"
        args    = ["-ec", "tar -czvf /backups/media.tar.gz -C /media .; du -h /backups/media.tar.gz"]

        mount {
          type   = "volume"
          source = "backups"
          target = "/backups"
        }
      }

      volume_mount {
        volume      = "media"
        destination = "/media"
      }

      resources {
        cpu    = 100
        memory = 32
      }
    }
  }
}
