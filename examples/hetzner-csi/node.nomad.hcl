# The node service of Hetzner's CSI plugin. Not run against Hetzner; see README.md.

variable "image" {
  type    = string
  default = "hetznercloud/hcloud-csi-driver:v2.16.0"
}

job "hcloud-csi-node" {
  type     = "system"
  priority = 90

  group "node" {
    task "plugin" {
      driver = "docker"

      config {
        image      = var.image
        entrypoint = ["/bin/hcloud-csi-driver"]
        args       = ["-node"]

        # It formats and mounts the host's disks. It needs no API token.
        privileged = true
      }

      csi_plugin {
        id   = "csi.hetzner.cloud"
        type = "node"
      }

      resources {
        cpu    = 50
        memory = 128
      }
    }
  }
}
