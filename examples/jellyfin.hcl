# Jellyfin with NVIDIA transcoding. To run it beside ollama.hcl on one card, offer the card as shared (docs/reference/job-reference.md).
# For Intel or AMD graphics, request "intel/gpu" or "amd/gpu" instead. This job has not been run on a real GPU.
job "jellyfin" {
  group "jellyfin" {
    network {
      port "http" {
        static = 8096
        to     = 8096
      }
    }

    task "jellyfin" {
      driver = "docker"

      config {
        image = "jellyfin/jellyfin:10.10.7"
        ports = ["http"]

        mount {
          type   = "volume"
          source = "jellyfin-config"
          target = "/config"
        }

        mount {
          type   = "volume"
          source = "jellyfin-media"
          target = "/media"
        }
      }

      env {
        NVIDIA_DRIVER_CAPABILITIES = "compute,video,utility"
      }

      resources {
        cpu    = 500
        memory = 1024

        device "nvidia/gpu" {}
      }
    }
  }
}
