job "untidy" {
type="batch"
      group "app"   {
  count=1 # one is enough
    task "main" {
driver="exec"
kill_timeout="5s"
}
}
}
