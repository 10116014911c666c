job "shop" {
  vault {}

  group "g" {
    task "shop" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo $KV $PGUSER $PGPASSWORD >/alloc/data/env; exec sleep 600"]
      }

      template {
        destination = "secrets/env"
        env         = true
        data        = <<EOT
KV={{ with secret "secret/data/shop" }}{{ .Data.data.key }}{{ end }}
{{ with secret "database/creds/app" }}
PGUSER={{ .Data.username }}
PGPASSWORD={{ .Data.password }}
{{ end }}
EOT
      }

      template {
        destination = "local/short.pem"
        change_mode = "noop"
        data        = <<EOT
{{ with pkiCert "pki/issue/web" "common_name=short.test" "ttl=10s" }}{{ .Cert }}{{ .Key }}{{ end }}
EOT
      }
    }

    # Only the render shows that this task needs Vault.
    task "computed" {
      driver = "exec"

      config {
        command = "/bin/sleep"
        args    = ["600"]
      }

      template {
        destination = "local/long.pem"
        data        = <<EOT
{{ $path := "pki/issue/web" }}
{{- with secret $path "common_name=long.test" "alt_names=b.test" }}{{ .Data.certificate }}{{ end }}
EOT
      }
    }
  }
}
