# A dynamic host volume. Create it with `stead volume create FILE`.
# Lines that start with two slashes are optional settings.
type = "host"

# The `source` of a job's `volume` block.
name = "data"

# `mkdir` creates a directory. Other plugins are executables on the node.
plugin_id = "mkdir"

# One block for each way in which jobs may use the volume. The other access modes are
# single-node-reader-only, single-node-single-writer and single-node-multi-writer.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

# A size limit. `mkdir` needs a file system with quotas for it.
// capacity_max = "10GiB"

# Settings of the plugin. Those of `mkdir` are the directory's owner and mode.
// parameters {
//   uid  = "1000"
//   gid  = "1000"
//   mode = "0750"
// }

# The node for the volume, by ID or by its properties. The default is any node.
// node_id   = "00000000-0000-0000-0000-000000000000"
// node_pool = "default"
// constraint {
//   attribute = "${meta.disk}"
//   value     = "ssd"
// }

# For `stead volume register`: an existing directory on the node `node_id`. Remove `plugin_id`.
// host_path = "/srv/data"
