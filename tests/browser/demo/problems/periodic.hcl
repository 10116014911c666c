# Every run fails: nothing listens on the upload port.
job "offsite-sync" {
  type = "batch"

  ui {
    description = "Uploads the nightly archive"
  }

  periodic {
    crons            = ["30 3 * * *"]
    prohibit_overlap = true
  }

  group "sync" {
    restart {
      attempts = 0
    }

    reschedule {
      attempts = 0
    }

    task "upload" {
      driver = "docker"

      config {
        image        = "busybox:1.35"
        network_mode = "host"
        command      = "sh"
        args         = ["-c", "echo uploading media.tar.gz; wget -O - --post-data archive http://10.0.0.2:8000/media.tar.gz"]
      }

      resources {
        cpu    = 100
        memory = 32
      }
    }
  }
}
