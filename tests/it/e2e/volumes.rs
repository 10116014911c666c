//! Host volumes.

use std::os::unix::fs::PermissionsExt;

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

fn job(source: &str, more: &str, script: &str) -> String {
    format!(
        r#"
job "photos" {{
  type = "batch"
  group "g" {{
    volume "data" {{
      type   = "host"
      source = "{source}"
      {more}
    }}
    task "t" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      volume_mount {{
        volume      = "data"
        destination = "/srv/data"
      }}
    }}
  }}
}}
"#
    )
}

#[test]
fn a_job_stores_data_in_a_host_volume() {
    if !require_root() {
        return;
    }
    let disk = tempfile::Builder::new().prefix("stead-volume-").tempdir().unwrap();
    std::fs::set_permissions(disk.path(), PermissionsExt::from_mode(0o777)).unwrap();
    let path = disk.path().display();
    let agent = Agent::with(
        STEAD,
        &format!(
            r#"
client {{
  host_volume "photos" {{
    path = "{path}"
  }}
  host_volume "archive" {{
    path      = "{path}"
    read_only = true
  }}
  host_volume "unplugged" {{
    path = "{path}/unplugged"
  }}
}}
"#
        ),
    );
    let run_to_completion = |text: &str| {
        let file = agent.job("photos.hcl", text);
        agent.ok(&["job", "run", "-detach", &file]);
        let alloc = agent.alloc_with("photos", "complete");
        let logs = agent.ok(&["alloc", "logs", &alloc]);
        agent.ok(&["job", "stop", "-purge", "photos"]);
        logs
    };
    run_to_completion(&job("photos", "", "echo one > /srv/data/file"));
    assert_eq!(std::fs::read_to_string(disk.path().join("file")).unwrap(), "one\n");
    let tried = "cat /srv/data/file; echo two > /srv/data/file || echo kept";
    assert_eq!(run_to_completion(&job("archive", "read_only = true", tried)), "one\nkept\n");

    // A writable mount cannot be placed on a read-only volume, and a volume whose path is missing
    // is not advertised.
    for source in ["archive", "unplugged"] {
        let file = agent.job("photos.hcl", &job(source, "", "true"));
        agent.ok(&["job", "run", "-detach", &file]);
        let reason = format!("missing compatible host volumes: {source}");
        eventually(&reason, || {
            agent.ok(&["job", "status", "photos"]).contains(&reason).then_some(())
        });
        agent.ok(&["job", "stop", "-purge", "photos"]);
    }
}
