job "report" {
  type = "batch"

  parameterized {
    payload       = "optional"
    meta_required = ["month"]
  }

  group "run" {
    task "render" {
      driver = "mock_driver"
      config {
        run_for = "1h"
      }
      dispatch_payload {
        file = "input.csv"
      }
    }
  }
}
