# No node has this much memory.
job "photo-index" {
  ui {
    description = "Indexes the photo library"
  }

  group "index" {
    task "index" {
      driver = "docker"

      config {
        image   = "busybox:1.35"
        command = "sleep"
        args    = ["infinity"]
      }

      resources {
        cpu    = 500
        memory = 524288
      }
    }
  }
}
