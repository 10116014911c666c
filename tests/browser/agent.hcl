# The agent that cluster.sh starts.
name       = "atlas"
datacenter = "fsn1"

client {
  meta {
    location = "Falkenstein"
  }

  host_volume "media" {
    path = "/srv/media"
  }
}

plugin "docker" {
  config {
    # The images are loaded from archives, and cannot be pulled again.
    gc {
      image = false
    }
  }
}
