# The controller of Hetzner's CSI plugin. Not run against Hetzner; see README.md.

variable "image" {
  type    = string
  default = "hetznercloud/hcloud-csi-driver:v2.16.0"
}

job "hcloud-csi-controller" {
  # Other jobs cannot attach their volumes without it.
  priority = 90

  group "controller" {
    task "plugin" {
      driver = "docker"

      config {
        image      = var.image
        entrypoint = ["/bin/hcloud-csi-driver"]
        args       = ["-controller"]
      }

      csi_plugin {
        id   = "csi.hetzner.cloud"
        type = "controller"
      }

      # The token can delete every server of the project, so it stays out of the job file.
      template {
        destination = "secrets/hcloud.env"
        env         = true
        data        = <<-EOT
          HCLOUD_TOKEN={{ with nomadVar "nomad/jobs/hcloud-csi-controller" }}{{ .token.Value | trimSpace }}{{ end }}
        EOT
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
