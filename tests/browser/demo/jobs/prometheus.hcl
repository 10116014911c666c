job "prometheus" {
  namespace = "monitoring"

  ui {
    description = "Metrics and alerts"

    link {
      label = "Documentation"
      url   = "https://prometheus.io/docs/"
    }
  }

  update {
    min_healthy_time = "1s"
  }

  group "prometheus" {
    network {
      mode = "bridge"

      port "http" {
        static = 9090
      }
    }

    volume "data" {
      type   = "host"
      source = "metrics"
    }

    service {
      name     = "prometheus"
      provider = "nomad"
      port     = "http"

      check {
        name     = "ready"
        type     = "http"
        path     = "/-/ready"
        interval = "15s"
        timeout  = "5s"
      }
    }

    task "prometheus" {
      driver = "docker"

      config {
        image   = "prometheus:2.42"
        command = "prometheus"
        args    = ["--config.file=/local/prometheus.yml", "--storage.tsdb.path=/data"]
      }

      volume_mount {
        volume      = "data"
        destination = "/data"
      }

      template {
        destination = "local/prometheus.yml"
        data        = <<-END
          scrape_configs:
            - job_name: prometheus
              scrape_interval: 30s
              static_configs:
                - targets: ["127.0.0.1:9090"]
        END
      }

      resources {
        cpu    = 300
        memory = 256
      }
    }
  }
}
