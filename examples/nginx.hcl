# nginx as a reverse proxy for the healthy instances of the service `app`. Like caddy.hcl, but
# reloaded by a signal.

variable "image" {
  type    = string
  default = "docker.io/library/nginx:1"
}

# Only ports 80 and 443 answer on a public address; see docs/guides/public-server.md.
variable "port" {
  type    = number
  default = 8082
}

job "nginx" {
  group "nginx" {
    network {
      mode = "bridge"

      port "http" {
        static = var.port
      }
    }

    task "nginx" {
      driver      = "container"
      kill_signal = "SIGQUIT"

      template {
        destination   = "local/nginx.conf"
        change_mode   = "signal"
        change_signal = "SIGHUP"

        data = <<-END
          pid /local/nginx.pid;
          error_log /dev/stderr;
          events {}
          http {
            access_log /dev/stdout;
            upstream app {
              {{- range nomadService "app" }}
              server {{ .Address }}:{{ .Port }};
              {{- else }}
              server 127.0.0.1:9;
              {{- end }}
            }
            server {
              listen {{ env "NOMAD_PORT_http" }};
              location / { proxy_pass http://app; }
            }
          }
        END
      }

      config {
        image   = var.image
        command = "nginx"
        args    = ["-c", "/local/nginx.conf", "-g", "daemon off;"]
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
