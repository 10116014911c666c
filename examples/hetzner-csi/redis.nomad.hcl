# Redis on the volume of data.volume.hcl. Not run against Hetzner; see README.md.

job "redis" {
  group "redis" {
    network {
      port "redis" {
        to = 6379
      }
    }

    volume "data" {
      type            = "csi"
      source          = "redis-data"
      access_mode     = "single-node-writer"
      attachment_mode = "file-system"
    }

    task "redis" {
      driver = "docker"

      config {
        image = "redis:7"
        args  = ["--appendonly", "yes"]
        ports = ["redis"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      resources {
        memory = 128
      }
    }
  }
}
