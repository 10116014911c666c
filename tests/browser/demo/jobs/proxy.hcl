job "proxy" {
  type     = "system"
  priority = 80

  ui {
    description = "Reverse proxy for the public sites"
  }

  group "proxy" {
    network {
      mode = "bridge"

      port "http" {
        static = 80
      }

      port "status" {
        to = 8081
      }
    }

    service {
      name     = "proxy"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        port     = "status"
        path     = "/"
        interval = "30s"
        timeout  = "5s"
      }
    }

    task "nginx" {
      driver      = "docker"
      kill_signal = "SIGQUIT"

      config {
        image   = "nginx:1.22"
        command = "nginx"
        args    = ["-c", "/local/nginx.conf", "-g", "daemon off;"]
      }

      template {
        destination   = "local/nginx.conf"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        data          = <<-END
          pid /local/nginx.pid;
          error_log stderr warn;
          events {}
          http {
            access_log /dev/stdout;
            {{- range $site := "blog,wiki" | split "," }}
            upstream {{ $site }} {
              {{- range nomadService $site }}
              server {{ .Address }}:{{ .Port }};
              {{- else }}
              server 127.0.0.1:9;
              {{- end }}
            }
            server {
              listen 80;
              server_name {{ $site }}.example.com;
              location / { proxy_pass http://{{ $site }}; }
            }
            {{- end }}
            server {
              listen 8081;
              access_log off;
              location / { stub_status; }
            }
          }
        END
      }

      resources {
        cpu    = 200
        memory = 64
      }
    }
  }
}
