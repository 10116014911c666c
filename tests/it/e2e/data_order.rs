//! A new run of a job does not overlap a stopping one on the same data.

use std::os::unix::fs::PermissionsExt;

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// Logs its start and its end, and ends only once `/data/release` exists.
const JOB: &str = r#"
job "db" {
  group "g" {
    volume "data" {
      type   = "host"
      source = "data"
    }
    task "t" {
      driver       = "exec"
      kill_timeout = "30s"
      config {
        command = "/bin/sh"
        args = ["-c", <<-EOF
          trap 'until [ -e /data/release ]; do sleep 0.05; done; echo end >>/data/log; exit' INT TERM
          echo start >>/data/log
          while :; do sleep 0.05; done
        EOF
        ]
      }
      volume_mount {
        volume      = "data"
        destination = "/data"
      }
    }
  }
}
"#;

#[test]
fn a_run_after_a_purge_waits_for_the_stopping_one_across_an_agent_restart() {
    if !require_root() {
        return;
    }
    let disk = tempfile::Builder::new().prefix("stead-volume-").tempdir().unwrap();
    std::fs::set_permissions(disk.path(), PermissionsExt::from_mode(0o777)).unwrap();
    let path = disk.path().display();
    let mut agent = Agent::with(
        STEAD,
        &format!("client {{\n  host_volume \"data\" {{ path = \"{path}\" }}\n}}\n"),
    );
    let log = || std::fs::read_to_string(disk.path().join("log")).unwrap_or_default();
    let job = agent.job("db.hcl", JOB);
    agent.ok(&["job", "run", "-detach", &job]);
    eventually("the first run has started", || (log() == "start\n").then_some(()));
    agent.ok(&["job", "stop", "-purge", "db"]);
    agent.ok(&["job", "run", "-detach", &job]);
    eventually("the second run says why it waits", || {
        let description = agent.allocs("db").first()?["ClientDescription"].to_string();
        description.contains("to stop using the same data").then_some(())
    });
    agent.kill();
    agent.launch();
    std::fs::write(disk.path().join("release"), "").unwrap();
    let lines = eventually("the second run has started", || {
        Some(log()).filter(|log| log.lines().count() == 3)
    });
    assert_eq!(lines, "start\nend\nstart\n");
}
