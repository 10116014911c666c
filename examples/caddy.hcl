# Caddy as a reverse proxy for the healthy instances of the service `app`. The Caddyfile is rendered
# again whenever the instances change, and Caddy reloads it without dropping connections. An
# instance is stopped only after that reload.

variable "image" {
  type    = string
  default = "docker.io/library/caddy:2"
}

# Only ports 80 and 443 answer on a public address; see docs/guides/public-server.md.
variable "port" {
  type    = number
  default = 8081
}

variable "mode" {
  type        = string
  default     = "bridge"
  description = "Network mode; use host for HTTP/3, or to see client addresses"
}

job "caddy" {
  group "caddy" {
    network {
      mode = var.mode

      port "http" {
        static = var.port
      }
    }

    task "caddy" {
      driver = "container"

      template {
        destination = "local/Caddyfile"
        change_mode = "script"

        # Equivalent to `caddy reload`, but takes milliseconds because it starts no second Caddy
        # process.
        change_script {
          command = "busybox"
          args = [
            "wget", "-q", "-O", "-",
            "--header", "Content-Type: text/caddyfile",
            "--post-file", "/local/Caddyfile",
            "http://localhost:2019/load",
          ]
        }

        data = <<-END
          {
            auto_https off
          }
          :{{ env "NOMAD_PORT_http" }} {
            {{- with nomadService "app" }}
            reverse_proxy {{ range . }} {{ .Address }}:{{ .Port }}{{ end }}
            {{- else }}
            respond "no instance of app is healthy" 503
            {{- end }}
          }
        END
      }

      config {
        image   = var.image
        command = "caddy"
        args    = ["run", "--config", "/local/Caddyfile", "--adapter", "caddyfile"]
      }

      resources {
        cpu    = 200
        memory = 128
      }
    }
  }
}
