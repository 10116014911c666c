# Parses, but fails validation in several ways.
job "invalid" {
  priority = 500

  group "app" {
    count = -1

    network {
      port "http" {}
      port "http" {}
    }

    task "main" {
      driver = "mock_driver"
      resources {
        memory = 1
      }
    }
  }
}
