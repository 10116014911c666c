namespace "*" {
  policy       = "read"
  capabilities = ["read-logs", "read-fs"]

  variables {
    path "*" {
      capabilities = ["list"]
    }
  }
}

node {
  policy = "read"
}

agent {
  policy = "read"
}

operator {
  policy = "read"
}

plugin {
  policy = "read"
}
