//! A job that a release without Connect stored and could not place.

use stead_testkit::lab::{Nodes, eventually};

use super::await_healthy;
use crate::STEAD;

/// A service that is its own upstream.
const JOB: &str = r#"
job "echo" {
  group "echo" {
    network { mode = "bridge" }
    service {
      name = "echo"
      port = "9001"
      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "echo"
              local_bind_port  = 8080
            }
          }
        }
      }
    }
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/busybox"
        args    = ["sh", "-c", "echo hello >local/index.html; exec busybox httpd -f -p 127.0.0.1:9001 -h local"]
      }
    }
  }
}"#;

#[test]
fn a_job_of_the_previous_release_starts_after_the_upgrade() {
    let Some(before) = crate::released::binary("0.1.0") else { return };
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let node = lab.add("");
    let current = std::mem::replace(&mut node.program, before);
    node.spawn();
    node.wait_for_nodes("ready", 1);
    node.run_job("echo.hcl", JOB);
    eventually("the job is evaluated", || {
        let evaluations = node.api("/v1/job/echo/evaluations");
        evaluations.as_array()?.iter().find(|it| it["Status"] == "complete").map(drop)
    });
    node.terminate();
    node.program = current;
    node.spawn();
    node.wait_for_leader();
    await_healthy(lab.server(), "echo", 1);
    let alloc = lab.started("echo");
    eventually("the upstream responds", || {
        let page =
            lab.exec(0, &alloc, "main", "busybox wget -qO- http://$NOMAD_UPSTREAM_ADDR_echo/");
        (page == "hello").then_some(())
    });
}
