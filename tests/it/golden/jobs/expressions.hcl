# Variables, locals, functions and dynamic blocks.
variable "environment" {
  type    = string
  default = "staging"

  validation {
    condition     = contains(["staging", "production"], var.environment)
    error_message = "The environment must be staging or production."
  }
}

variable "queues" {
  type    = map(number)
  default = { mail = 1, video = 4 }
}

locals {
  is_production = var.environment == "production"
  names         = sort(keys(var.queues))
}

job "workers" {
  type = "batch"

  meta {
    environment = upper(var.environment)
    queues      = join(",", local.names)
    busy        = jsonencode([for name, size in var.queues : name if size > 1])
    label       = format("%s-%03d", substr(var.environment, 0, 4), length(local.names))
    flags       = "%{for name in local.names}--${name} %{endfor}"
    literal     = "$${not_interpolated}"
    arithmetic  = 7 / 2 + 10 % 4
  }

  dynamic "group" {
    for_each = var.queues
    labels   = [group.key]

    content {
      count = local.is_production ? group.value * 2 : group.value

      task "worker" {
        driver = "exec"
        config {
          command = "/usr/bin/worker"
          args    = ["--queue", group.key, "--node", "${node.unique.name}"]
        }
      }
    }
  }
}
