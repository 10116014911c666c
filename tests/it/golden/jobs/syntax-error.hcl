job "broken" {
  group "app" {
    count = = 2
  }
}
