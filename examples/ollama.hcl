# Ollama on an NVIDIA GPU. To run it beside jellyfin.hcl on one card, offer the card as shared (docs/reference/job-reference.md).
# This job has not been run on a real GPU.
job "ollama" {
  group "ollama" {
    network {
      port "api" {
        static = 11434
        to     = 11434
      }
    }

    task "ollama" {
      driver = "docker"

      config {
        image = "ollama/ollama:0.6.8"
        ports = ["api"]

        mount {
          type   = "volume"
          source = "ollama-models"
          target = "/root/.ollama"
        }
      }

      env {
        # stead does not divide a shared card's memory. Unloading idle models leaves room for transcoding.
        OLLAMA_KEEP_ALIVE = "2m"
      }

      resources {
        cpu    = 500
        memory = 2048

        device "nvidia/gpu" {
          constraint {
            attribute = "${device.attr.memory}"
            operator  = ">="
            value     = "4 GiB"
          }
        }
      }
    }
  }
}
