# The configuration of the real Nomad that run.sh starts.
disable_update_check = true

server {
  enabled          = true
  bootstrap_expect = 1
}

client {
  enabled                 = true
  cpu_total_compute       = 20000
  gc_disk_usage_threshold = 100
  cni_path                = "/usr/lib/cni"

  options {
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault"
  }

  # Nomad copies these for each task. All of /usr would take minutes.
  chroot_env {
    "/bin"                   = "/bin"
    "/etc"                   = "/etc"
    "/lib/aarch64-linux-gnu" = "/lib/aarch64-linux-gnu"
    "/lib/x86_64-linux-gnu"  = "/lib/x86_64-linux-gnu"
    "/lib64"                 = "/lib64"
    "/usr/bin"               = "/usr/bin"
    "/usr/lib/jvm"           = "/usr/lib/jvm"
  }

  host_volume "shared" {
    path = "/run/volume"
  }
}

consul {
  auto_advertise   = false
  client_auto_join = false
  server_auto_join = false
}

plugin "docker" {
  config {
    gc {
      image = false
    }
  }
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}
