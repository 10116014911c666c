# Converted from compose.yaml by `stead compose`.
# The services must run on one node. In a cluster, that needs a `constraint`.
#
# The job reads these variables:
#   nomad/jobs/photos/db
#   nomad/jobs/photos/web
#
# For db, the agent's configuration needs:
#   plugin "docker" { config { volumes { enabled = true } } }

job "photos" {
  # Keeps the names of the services within the project, and applies `memory_max`.
  meta {
    stead_project   = "photos"
    stead_isolation = "true"
  }

  # The services reach each other over the bridge of one node.
  constraint {
    attribute = "${node.unique.id}"
    value     = "5e1f0c3a-0000-4000-8000-000000000001"
  }

  # As in Compose, a service is restarted in place and never moved.
  reschedule {
    attempts  = 0
    unlimited = false
  }

  group "web" {
    shutdown_delay = "1s"

    # An update starts the new version before it stops the old one.
    meta {
      stead_update_overlap = "true"
      stead_exact_ports    = "true"
    }

    update {
      min_healthy_time  = "1s"
      healthy_deadline  = "5m"
      progress_deadline = "35m"
    }

    network {
      mode = "bridge"

      # Reachable from this host only.
      port "port_9100" {
        static       = 9100
        to           = 9100
        host_network = "loopback"
      }

      # Reachable from the internet (public).
      port "port_7000_only_udp" {
        static       = 7000
        to           = 7000
        host_network = "public"
      }

      # Reachable from the internet (public).
      port "port_7001_only_udp" {
        static       = 7001
        to           = 7001
        host_network = "public"
      }

      # Reachable from this host and private networks.
      port "route_3000" {
        to = 3000
      }
    }

    ephemeral_disk {
      size = 101
    }

    service {
      name = "photos-web"
      port = "route_3000"
      tags = ["ingress=photos.example.com"]

      meta {
        stead_domains = "web=photos.example.com"
      }

      # Requests arrive only while the port is open.
      check {
        name                     = "port 3000"
        type                     = "tcp"
        address_mode             = "alloc"
        interval                 = "5s"
        timeout                  = "2s"
        failures_before_critical = 2
      }
    }

    task "web" {
      driver       = "docker"
      kill_timeout = "10s"

      config {
        image           = "example/photos:1.2"
        args            = ["serve", "--token", "${secret.env.TOKEN}", "--name", "$$${HOSTNAME}"]
        network_aliases = ["web"]
        ports           = ["port_9100", "port_7000_only_udp", "port_7001_only_udp", "route_3000"]

        mount {
          type     = "bind"
          source   = "local/0_site"
          target   = "/etc/site.conf"
          readonly = true
        }
      }

      # The values from `.env`, env files and the shell.
      secret "env" {
        provider = "nomad"
        path     = "nomad/jobs/photos/web"
      }

      env = {
        "DATABASE_URL" = "postgres://photos:${secret.env.DB_PASSWORD}@db/photos"
        "log.level"    = "info"
      }

      template {
        destination = "local/0_site"
        perms       = "0444"
        change_mode = "noop"
        once        = true
        data        = <<EOT
title = {{ "{{" }} name }} $${x}
EOT
      }

      resources {
        # `cpu` (MHz) and `memory` (MiB) are reservations, not limits.
        cpu        = 40
        memory     = 32
        memory_max = 1024
      }

      restart {
        attempts = 10
        interval = "1m"
        delay    = "2s"
        mode     = "delay"
      }

      meta {
        stead_depends_on    = "db:healthy,migrate:completed"
        stead_cpu_limit     = "1.5"
        stead_healthcheck   = "{}"
        stead_public_ports  = "web:7000-7001"
        stead_values_digest = "7ae27bfcd0c5095148e4fd902437f85b"
      }
    }
  }

  group "migrate" {
    # An update stops the old version first, so two versions never run at once.
    meta {
      stead_update_overlap = "false"
    }

    update {
      min_healthy_time  = "3s"
      healthy_deadline  = "1h"
      progress_deadline = "1h30m"
    }

    network {
      mode = "bridge"
    }

    ephemeral_disk {
      size = 101
    }

    task "migrate" {
      driver       = "docker"
      kill_timeout = "10s"

      config {
        image           = "example/photos:1.2"
        args            = ["migrate"]
        network_aliases = ["migrate"]
      }

      resources {
        # `cpu` (MHz) and `memory` (MiB) are reservations, not limits.
        cpu    = 40
        memory = 32

        # The service may use all memory of the node.
        memory_max = -1
      }

      # Without `restart` in the Compose file, the service stays down after an exit.
      restart {
        attempts = 0
        mode     = "fail"
      }

      meta {
        stead_depends_on  = "db:started"
        stead_completion  = "required"
        stead_healthcheck = "{}"
      }
    }
  }

  group "db" {
    shutdown_delay = "1s"

    # An update stops the old version first, so two versions never run at once.
    meta {
      stead_update_overlap = "false"
    }

    update {
      min_healthy_time  = "1s"
      healthy_deadline  = "5m"
      progress_deadline = "35m"
    }

    network {
      mode = "bridge"
    }

    ephemeral_disk {
      size = 101
    }

    service {
      name = "photos-db"

      check {
        name                     = "db health"
        type                     = "script"
        task                     = "db"
        command                  = "/bin/sh"
        args                     = ["-c", "pg_isready -U ${secret.env.DB_USER}"]
        interval                 = "5s"
        timeout                  = "30s"
        failures_before_critical = 3

        # A new database answers briefly while it initializes its volume.
        success_before_passing = 2
      }
    }

    task "db" {
      driver       = "docker"
      kill_timeout = "10s"

      config {
        image           = "postgres:17"
        network_aliases = ["db", "photos-db"]

        # Named volumes outlive the job. See `stead volume status`.
        volume_driver = "local"
        volumes = [
          "photos_data:/var/lib/postgresql/data",
          "photos_db_cache_50718b_0:/cache",
          "/srv/photos/import:/import:ro",
        ]

        mount {
          type     = "bind"
          source   = "secrets/0_password"
          target   = "/run/secrets/password"
          readonly = true
        }
      }

      # The values from `.env`, env files and the shell.
      secret "env" {
        provider = "nomad"
        path     = "nomad/jobs/photos/db"
      }

      template {
        destination = "secrets/0_password"
        perms       = "0444"
        change_mode = "noop"
        once        = true
        data        = "{{ with nomadVar \"nomad/jobs/photos/db\" }}{{ .secret_password }}{{ end }}"
      }

      resources {
        # `cpu` (MHz) and `memory` (MiB) are reservations, not limits.
        cpu    = 40
        memory = 32

        # The service may use all memory of the node.
        memory_max = -1
      }

      restart {
        attempts = 10
        interval = "1m"
        delay    = "2s"
        mode     = "delay"
      }

      meta {
        stead_healthcheck    = "{\"Interval\":5000000000,\"Awaited\":true}"
        stead_host_paths     = "true"
        stead_values_digest  = "c186566f3367c9c48b5fcfc8d24dadfc"
        stead_container_name = "photos-db"
        stead_restart        = "always"
      }
    }
  }
}
