namespace "default" {
  policy = "write"
}

host_volume "media" {
  policy = "read"
}
