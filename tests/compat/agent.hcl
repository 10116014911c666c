# The configuration with which the fixtures were written. TOP is replaced by the directory of the fixture.
data_dir = "TOP/data"
name     = "compat"

ports {
  http = 24646
}

# A fixture is opened years later, so nothing in it may expire, or be collected or rotated.
acl {
  token_max_expiration_ttl = "876000h"
}

server {
  enabled                     = true
  job_gc_threshold            = "876000h"
  eval_gc_threshold           = "876000h"
  batch_eval_gc_threshold     = "876000h"
  deployment_gc_threshold     = "876000h"
  node_gc_threshold           = "876000h"
  acl_token_gc_threshold      = "876000h"
  root_key_gc_threshold       = "876000h"
  root_key_rotation_threshold = "876000h"
}

client {
  enabled                 = true
  bridge_network_name     = "h7br"
  cgroup_parent           = "steadcompat.slice"
  network_interface       = "lo"
  cpu_total_compute       = 4000
  memory_total_mb         = 4000
  disk_total_mb           = 100000
  disk_free_mb            = 100000
  gc_disk_usage_threshold = 100
  insecure_registries     = ["127.0.0.1:24650"]

  host_volume "photos" {
    path = "TOP/photos"
  }
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}
