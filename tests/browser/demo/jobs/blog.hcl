variable "release" {
  type    = string
  default = "2.4.0"
}

job "blog" {
  meta {
    tier = "public"
  }

  ui {
    description = "Personal blog"

    link {
      label = "Open"
      url   = "https://blog.example.com"
    }

    link {
      label = "Source"
      url   = "https://git.example.com/home/blog"
    }
  }

  update {
    max_parallel     = 2
    min_healthy_time = "1s"
    auto_revert      = true
  }

  group "web" {
    count          = 2
    shutdown_delay = "1s"

    network {
      mode = "bridge"

      port "http" {
        to = 8080
      }
    }

    service {
      name     = "blog"
      provider = "nomad"
      port     = "http"
      tags = [
        "traefik.enable=true",
        "traefik.http.routers.blog.rule=Host(`blog.example.com`)",
        "traefik.http.routers.blog.tls.certresolver=letsencrypt",
      ]

      check {
        name     = "front page"
        type     = "http"
        path     = "/"
        interval = "15s"
        timeout  = "5s"
      }
    }

    task "httpd" {
      driver = "docker"

      config {
        image   = "busybox:1.35"
        command = "httpd"
        args    = ["-f", "-vv", "-p", "8080", "-h", "/local"]
        init    = true
      }

      env {
        RELEASE = var.release
      }

      template {
        destination = "local/index.html"
        data        = <<-END
          <!doctype html>
          <title>blog</title>
          <p>Personal blog, release {{ env "RELEASE" }}
          {{ range loop 400 }}<p>Entry {{ . }}{{ end }}
        END
      }

      resources {
        cpu    = 100
        memory = 32
      }
    }
  }
}
