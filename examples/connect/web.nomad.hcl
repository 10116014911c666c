# A web page on port 8080 that counts its visits in the service `db`, on whichever node that runs.

job "web" {
  group "web" {
    network {
      mode = "bridge"

      port "http" {
        static = 8080
        to     = 8080
      }
    }

    service {
      name = "web"
      port = "http"

      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "db"
              local_bind_port  = 6379
            }
          }
        }
      }
    }

    task "httpd" {
      driver = "docker"

      config {
        image   = "docker.io/library/busybox:1"
        command = "httpd"
        args    = ["-f", "-p", "8080", "-h", "/local"]
        init    = true
      }

      template {
        destination = "local/cgi-bin/index.cgi"
        perms       = "755"
        data        = <<-END
          #!/bin/sh
          reply=$(printf 'INCR visits\r\nQUIT\r\n' | nc -w 5 "$NOMAD_UPSTREAM_IP_db" "$NOMAD_UPSTREAM_PORT_db")
          visits=$(echo "$reply" | tr -d '\r' | sed -n 's/^://p')
          printf 'Content-Type: text/plain\r\n\r\n'
          if [ -n "$visits" ]; then echo "Visit $visits"; else echo "The database is unreachable"; fi
        END
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
