job "misspelled" {
  group "app" {
    cuont = 2

    task "main" {
      driver       = "docker"
      kill_timeout = "soon"
      config {
        image = "busybox:1.36"
      }
    }
  }
}
