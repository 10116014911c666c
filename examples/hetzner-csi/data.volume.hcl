# A Hetzner Cloud Volume. Not run against Hetzner; see README.md.
type      = "csi"
id        = "redis-data"
name      = "redis-data"
plugin_id = "csi.hetzner.cloud"

capacity_min = "10GiB"

# A Cloud Volume is attached to one server at a time.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

mount_options {
  fs_type     = "ext4"
  mount_flags = ["discard"]
}

# The location of your servers, such as fsn1, nbg1 or hel1.
topology_request {
  required {
    topology {
      segments = { "csi.hetzner.cloud/location" = "fsn1" }
    }
  }
}
