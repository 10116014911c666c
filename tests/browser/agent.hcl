# The agent that cluster.sh starts.
name       = "atlas"
datacenter = "fsn1"

client {
  # Independent of how full the host's disk is.
  disk_total_mb           = 50000
  disk_free_mb            = 50000
  gc_disk_usage_threshold = 100

  # The registry of support/registry.js.
  insecure_registries = ["http://127.0.0.1:5055"]

  meta {
    location = "Falkenstein"
  }

  host_volume "media" {
    path = "/srv/media"
  }
}

ingress {
  acme {
    directory = "local"
    # The server of support/dns.js.
    resolvers = ["127.0.0.1:5354"]
  }
}

autoscaler {
  enabled = true
}

plugin "docker" {
  config {
    # The images are loaded from archives, and cannot be pulled again.
    gc {
      image = false
    }
  }
}
