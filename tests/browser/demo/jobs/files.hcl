job "files" {
  ui {
    description = "Photos and documents on the private network"
  }

  update {
    min_healthy_time = "1s"
  }

  group "files" {
    network {
      mode = "bridge"

      port "http" {
        static = 8088
        to     = 80
      }
    }

    volume "media" {
      type      = "host"
      source    = "media"
      read_only = true
    }

    service {
      name     = "files"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/"
        interval = "15s"
        timeout  = "5s"
      }
    }

    task "configure" {
      driver = "docker"

      lifecycle {
        hook = "prestart"
      }

      config {
        image   = "busybox:1.35"
        command = "sh"
        args    = ["-c", "echo 'autoindex on;' | tee /alloc/data/listing.conf"]
      }

      resources {
        cpu    = 50
        memory = 32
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

      volume_mount {
        volume      = "media"
        destination = "/media"
      }

      template {
        destination = "local/nginx.conf"
        data        = <<-END
          pid /local/nginx.pid;
          error_log stderr notice;
          events {}
          http {
            access_log /dev/stdout;
            server {
              root /media;
              include /alloc/data/listing.conf;
            }
          }
        END
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
