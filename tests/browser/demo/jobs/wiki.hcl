variable "release" {
  type    = string
  default = "1.8.2"
}

job "wiki" {
  meta {
    tier = "public"
  }

  ui {
    description = "Household notes and manuals"

    link {
      label = "Open"
      url   = "https://wiki.example.com"
    }

    link {
      label = "Source"
      url   = "https://git.example.com/home/wiki"
    }
  }

  update {
    max_parallel     = 2
    canary           = 1
    min_healthy_time = "1s"
  }

  group "web" {
    count = 2

    network {
      mode = "bridge"

      port "http" {
        to = 8080
      }
    }

    service {
      name     = "wiki"
      provider = "nomad"
      port     = "http"
      tags = [
        "traefik.enable=true",
        "traefik.http.routers.wiki.rule=Host(`wiki.example.com`)",
        "traefik.http.routers.wiki.tls.certresolver=letsencrypt",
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
          <title>wiki</title>
          <p>Household notes and manuals, release {{ env "RELEASE" }}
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
