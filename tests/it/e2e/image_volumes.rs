//! Lifetime of the data in an image's `VOLUME`.

use serde_json::json;
use stead_testkit::lab::{Agent, busybox_archive, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// Fails on its first run, and succeeds if the restart finds the first run's file.
const JOB: &str = r#"
job "twice" {
  type = "batch"
  group "g" {
    restart {
      attempts = 1
      delay    = "0s"
    }
    task "t" {
      driver = "docker"
      config {
        image           = "web:1"
        network_mode    = "host"
        readonly_rootfs = true
        args            = ["/bin/busybox", "sh", "-c", "[ -e /data/ran ] || { : >/data/ran; exit 1; }"]
      }
    }
  }
}
"#;

#[test]
fn volume_survives_a_restart_and_is_removed_with_the_allocation() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let archive = agent.dir().join("busybox.tar");
    std::fs::write(&archive, busybox_archive(&json!({"Volumes": {"/data": {}}}))).unwrap();
    agent.ok(&["image", "load", archive.to_str().unwrap()]);
    agent.ok(&["job", "run", "-detach", &agent.job("twice.hcl", JOB)]);
    let alloc = agent.alloc_with("twice", "complete");
    assert_eq!(agent.allocs("twice")[0]["TaskStates"]["t"]["Restarts"], 1);
    let data = agent.dir().join("data/client/image-volumes").join(alloc);
    assert!(data.is_dir());
    agent.ok(&["job", "stop", "-purge", "-detach", "twice"]);
    eventually("the volume is removed", || {
        agent.ok(&["system", "gc"]);
        (!data.exists()).then_some(())
    });
    let entry = agent.api("/v1/trash")["Entries"][0].take();
    assert_eq!(entry["Name"], "twice.t:/data");
    assert!(std::path::Path::new(entry["Location"].as_str().unwrap()).join("ran").exists());
}
