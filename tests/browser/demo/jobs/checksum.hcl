job "checksum" {
  type = "batch"

  ui {
    description = "Prints the checksums of one media folder"
  }

  parameterized {
    payload       = "optional"
    meta_required = ["folder"]
    meta_optional = ["reason"]
  }

  group "checksum" {
    volume "media" {
      type      = "host"
      source    = "media"
      read_only = true
    }

    task "sha256sum" {
      driver = "docker"

      config {
        image   = "busybox:1.35"
        command = "find"
        args    = ["/media/${NOMAD_META_folder}", "-type", "f", "-exec", "sha256sum", "{}", "+"]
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
