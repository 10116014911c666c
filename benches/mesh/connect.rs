//! Measures the memory of a node whose allocations use Connect, or do not.
//!
//! Each allocation has a sidecar and an upstream, and sends one request through both. The total is
//! the PSS of the agent and of every other process in its network namespace, so it includes the
//! proxy's fixed cost. The tasks are in namespaces of their own.

use std::path::Path;
use std::time::Duration;

use stead_sys::command::command;

use crate::agent::{Agent, binary, eventually, pause};
use crate::links::Namespace;
use crate::{memory, proc};

const SIDECAR: &str = r#"
      connect {
        sidecar_service {
          proxy {
            upstreams {
              destination_name = "bench"
              local_bind_port  = 9000
            }
          }
        }
      }"#;

/// Returns a job whose tasks each create a file in `done` after their request.
fn job(done: &Path, count: u32, has_connect: bool) -> String {
    let (sidecar, port) = if has_connect { (SIDECAR, 9000) } else { ("", 8000) };
    let done = done.display();
    format!(
        r#"
job "bench" {{
  group "app" {{
    count = {count}
    network {{
      mode = "bridge"
    }}
    service {{
      name         = "bench"
      port         = "8000"
      address_mode = "alloc"
      {sidecar}
    }}
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "busybox httpd -f -p 8000 -h /etc & until busybox wget -qO /dev/null http://127.0.0.1:{port}/hosts; do sleep 1; done; touch '{done}'/$NOMAD_ALLOC_ID; wait"]
      }}
      resources {{
        cpu    = 1
        memory = 16
      }}
    }}
  }}
}}
"#
    )
}

/// Returns the total in MB, for a new agent.
pub(crate) fn measure(parent: &Path, count: u32, has_connect: bool) -> f64 {
    Namespace::new().run(|| {
        let agent = Agent::start(parent);
        let (file, done) = (agent.dir.path().join("job.hcl"), agent.dir.path().join("done"));
        std::fs::create_dir(&done).unwrap();
        std::fs::write(&file, job(&done, count, has_connect)).unwrap();
        let mut run = command(binary());
        run.args(["job", "run", "-detach"]).arg(&file);
        let output = run.env("NOMAD_ADDR", format!("http://{}", agent.address)).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        eventually("every task has got its response", || {
            (std::fs::read_dir(&done).unwrap().count() >= count as usize).then_some(())
        });
        pause(Duration::from_secs(15));
        let processes = proc::sharing_network(agent.child.id());
        processes.into_iter().filter_map(|pid| memory(pid, "Pss:")).sum()
    })
}
