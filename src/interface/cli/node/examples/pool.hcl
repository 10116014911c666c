# Create this pool with `stead node pool apply FILE`. A node joins it with
# `client { node_pool = "example" }`, and a job selects it with `node_pool = "example"`.
node_pool "example" {
  description = "Nodes with fast disks"

  # Free-form labels. They do not affect scheduling.
  meta {
    location = "basement"
  }
}
