# Its launches read the secret that is named after their parent.
job "backup" {
  type = "batch"

  periodic {
    crons = ["0 0 29 2 *"]
  }

  group "backup" {
    volume "photos" {
      type   = "host"
      source = "photos"
    }

    task "backup" {
      driver = "raw_exec"
      vault {}

      config {
        command = "/bin/cp"
        args    = ["local/page", "/srv/backup"]
      }

      template {
        destination = "local/page"
        data        = "{{ with secret \"kv/data/default/backup\" }}{{ .Data.data.key }}{{ end }}"
      }

      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}
