# Everything else in the parsed job is a default.
job "minimal" {
  group "app" {
    task "main" {
      driver = "docker"
      config {
        image = "busybox:1.36"
      }
    }
  }
}
