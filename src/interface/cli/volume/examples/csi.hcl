# A CSI volume. Create it with `stead volume create FILE`.
# For a directory on a node, start from `stead volume init -type host` instead.
# Lines that start with two slashes are optional settings.
type = "csi"

# `id` is the `source` of a job's `volume` block, and `name` is the name at the provider.
id   = "data"
name = "data"

# The `id` in the plugin's `csi_plugin` block. `stead plugin status` lists the plugins.
plugin_id = "example"

# The provider chooses a size in this range. Raise it and repeat the command to grow the volume.
capacity_min = "10GiB"
capacity_max = "20GiB"

# One block for each way in which jobs may use the volume. The other access modes are
# single-node-reader-only, multi-node-reader-only, multi-node-single-writer and
# multi-node-multi-writer. The other attachment mode is block-device.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

// mount_options {
//   fs_type     = "ext4"
//   mount_flags = ["noatime"]
// }

# The initial content: either a snapshot or another volume, by the provider's ID.
// snapshot_id = "snapshot-1"
// clone_id    = "volume-1"

# The locations from which the volume must be accessible. A `preferred` block has the same form.
// topology_request {
//   required {
//     topology { segments { zone = "a" } }
//   }
// }

# The plugin's documentation names its parameters and secrets. Secrets are stored encrypted.
// parameters {
//   tier = "fast"
// }
// secrets {
//   password = "example"
// }

# For `stead volume register`: the provider's ID of an existing volume, and its context.
// external_id = "volume-2"
// context {
//   server = "nas.example.com"
// }
