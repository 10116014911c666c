# Agent configuration. See docs/reference/configuration.md; the format is Nomad's. After a change, run
# `systemctl restart stead`. Tasks keep running during the restart.

# name     = "node1"              # default: the host name
# data_dir = "/var/lib/stead"

# The API listens on loopback. With "0.0.0.0", other hosts can reach it, and so can tasks on the
# bridge.
# addresses {
#   http = "127.0.0.1"
# }

# API requests need a token (`stead acl token create`), except from root on this host.
acl {
  enabled = true
}

server {
  enabled = true
}

client {
  enabled = true

  # Registries without TLS.
  # insecure_registries = ["registry.lan:5000"]
}

# Allow tasks that run host programs without isolation.
# plugin "raw_exec" {
#   config {
#     enabled = true
#   }
# }
