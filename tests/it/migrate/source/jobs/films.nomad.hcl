# Reads Vault through a role with bound claims, and finds another job's service.
job "films" {
  namespace = "media"

  group "films" {
    task "films" {
      driver = "raw_exec"
      vault { role = "media" }

      config {
        command = "/bin/sh"
        args    = ["-c", "until grep -q front local/page; do sleep 0.05; done; cp local/page /srv/films; exec sleep 600"]
      }

      template {
        destination = "local/page"
        change_mode = "noop"
        data        = <<-EOT
          {{ with secret "old/apps/films" }}{{ .Data.token }}{{ end }} {{ secrets "old/apps/" }}
          {{ with secret "kv/data/shared/tmdb/public" }}{{ .Data.data.key }}{{ end }}
          {{ range service "web" }}{{ .Address }}:{{ .Port }} {{ .Tags }} {{ .ServiceMeta.color }}{{ end }}
        EOT

        wait {
          min = "50ms"
          max = "100ms"
        }
      }

      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}
