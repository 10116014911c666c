# Reads Consul's keys and catalog, Vault's KV v2 through the default role, and variables.
variable "greeting" {
  type = string
}

job "web" {
  datacenters = ["home"]

  constraint {
    attribute = "${meta.rack}"
    value     = "a"
  }

  group "web" {
    network {
      port "http" { static = 8080 }
    }

    service {
      name = "web"
      port = "http"
      tags = ["front"]
      meta { color = "blue" }
    }

    task "web" {
      driver = "raw_exec"
      vault {}

      config {
        command = "/bin/sh"
        args    = ["-c", "cp local/page /srv/web; exec sleep 600"]
      }

      template {
        destination = "local/page"
        data        = <<-EOT
          ${var.greeting} {{ key "app/config/color" }} {{ keyOrDefault "app/none" "default" }}
          {{ env "node.unique.name" }} {{ env "node.class" }} {{ env "meta.floor" }}
          {{ range ls "app/config" }}{{ .Key }}={{ .Value }} {{ end }}
          {{ key "app/binary" | base64Encode }} {{ key "large" | sha256Hex }}
          {{ range service "files.smb" }}{{ .Node }} {{ .Address }}:{{ .Port }} {{ .ServiceMeta.share }}{{ end }}
          {{ with secret "kv/data/default/web/db" }}{{ .Data.data | toJSON }}{{ end }}
          {{ with secret "kv/default/web/db" }}{{ .Data.data.port }}{{ end }}
          {{ with nomadVar "nomad/jobs/web" }}{{ .motd }}{{ end }}
          {{ with nomadVar "shared/smtp" }}{{ .password }}{{ end }}
        EOT
      }

      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}
