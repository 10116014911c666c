# A job declares a workload. Run it with:
#
#   stead job run example.nomad.hcl
#
# To preview the changes first, use `stead job plan`.
job "example" {
  # "service" (the default) runs until it is stopped, "batch" until it completes,
  # "system" once on every node.
  type = "service"

  # A group is placed as a unit on one node. Its tasks share a network and a
  # directory. `count` is the number of instances.
  group "cache" {
    count = 1

    # In bridge mode the group has its own network. Port 6379 inside it is
    # published on a dynamic host port, which private networks can reach but the
    # internet cannot. Set `static` for a fixed one:
    #
    #   port "redis" {
    #     static = 6379
    #     to     = 6379
    #   }
    network {
      mode = "bridge"
      port "redis" {
        to = 6379
      }
    }

    # A service makes the port discoverable by name while its check passes.
    service {
      name     = "redis"
      port     = "redis"
      provider = "nomad"

      check {
        type     = "tcp"
        interval = "10s"
        timeout  = "2s"
      }
    }

    # Time between deregistering the service and stopping the task, so that
    # requests in flight can complete.
    shutdown_delay = "3s"

    # Restart a failed task up to twice within 30 minutes. After that, the
    # allocation fails and is rescheduled.
    restart {
      attempts = 2
      interval = "30m"
      delay    = "15s"
      mode     = "fail"
    }

    # A task is one program. The driver runs it, and defines the options of the
    # `config` block.
    task "redis" {
      driver = "docker"

      config {
        image = "redis:7"
        ports = ["redis"]

        # command = "redis-server"
        # args    = ["--appendonly", "yes"]
      }

      # Environment variables. ${...} is interpolated on the node.
      env {
        REDIS_PORT = "${NOMAD_PORT_redis}"
      }

      # A file rendered from a template, and updated when its data changes.
      #
      # template {
      #   destination = "local/redis.conf"
      #   data        = <<-EOT
      #     bind 0.0.0.0
      #     {{ with nomadVar "nomad/jobs/example" }}requirepass {{ .password }}{{ end }}
      #   EOT
      # }

      # Resources reserved for the task: CPU in MHz, memory in MB.
      resources {
        cpu    = 500
        memory = 256
      }
    }
  }
}
