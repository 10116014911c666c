//! Bidirectional mount propagation.

use std::path::{Path, PathBuf};

use stead_sys::mount_table;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::csi::harness::{AGENT_CONFIG, MountGuard};
use super::examples;
use crate::STEAD;

/// Returns a job with the host volume `media` at `/media`, and `config` in its container's config.
fn job(script: &str, config: &str) -> String {
    let image = format!("image = {:?}", examples::busybox());
    format!(
        r#"
job "mounter" {{
  type = "batch"
  group "g" {{
    volume "media" {{
      type   = "host"
      source = "media"
    }}
    task "main" {{
      driver = "docker"
      config {{
        {image}
        command      = "/bin/busybox"
        args         = ["sh", "-ec", "{script}"]
        network_mode = "none"
        {config}
      }}
      volume_mount {{
        volume           = "media"
        destination      = "/media"
        propagation_mode = "bidirectional"
      }}
    }}
  }}
}}
"#
    )
}

/// Runs the job to completion and purges it. Returns its allocation and the output of the submission.
fn run(agent: &Agent, text: &str) -> (String, String) {
    let out = agent.cli(&["job", "run", "-detach", &agent.job("mounter.hcl", text)]);
    let said = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    assert!(out.status.success(), "{said}");
    let alloc = agent.alloc_with("mounter", "complete");
    agent.ok(&["job", "stop", "-purge", "-detach", "mounter"]);
    (alloc, said)
}

fn mounts_below(dir: &Path) -> Vec<PathBuf> {
    let points = mount_table::points_under(dir).unwrap();
    points
        .iter()
        .filter(|one| *one != dir)
        .map(|one| one.strip_prefix(dir).unwrap().into())
        .collect()
}

#[test]
fn only_the_mounts_that_a_privileged_task_makes_reach_the_host() {
    if !require_root() {
        return;
    }
    let host =
        MountGuard(tempfile::Builder::new().prefix("stead-media-").tempdir().unwrap().keep());
    let (media, remote) = (host.0.join("media"), host.0.join("remote"));
    std::fs::create_dir(&media).unwrap();
    let volume = format!(
        "client {{\n host_volume \"media\" {{\n path = {media:?}\n}}\n}}",
        media = media.to_str().unwrap()
    );
    let agent = Agent::with(STEAD, &format!("{AGENT_CONFIG}{volume}"));

    // The container's own mount inside the shared one stays in the container.
    let own = "privileged = true\n volumes = [\"local:/media/own\"]";
    let script = "mkdir /media/disk; mount -t tmpfs disk /media/disk; echo cat > /media/disk/photo";
    let (_, said) = run(&agent, &job(script, own));
    assert!(!said.contains("bidirectional"), "{said}");
    assert_eq!(mounts_below(&media), [PathBuf::from("disk")]);
    assert_eq!(std::fs::read_to_string(media.join("disk/photo")).unwrap(), "cat\n");

    let (_, said) = run(&agent, &job("test -e /media/disk/photo", ""));
    assert!(said.contains("privileged = true"), "{said}");

    // A later task can unmount it. Removing the allocation does not delete through its mounts.
    let volumes = format!(
        "privileged = true\n volumes = [\"local/out:/out:rshared\", \"{}:/remote:shared\"]",
        remote.display()
    );
    let script = "umount /media/disk; echo kept > /remote/file; mkdir /out/bound; \
                  mount --bind /remote /out/bound";
    let (alloc, _) = run(&agent, &job(script, &volumes));
    agent.ok(&["system", "gc"]);
    let dir = agent.dir().join("data/alloc").join(alloc);
    eventually("the allocation is removed", || (!dir.exists()).then_some(()));
    assert_eq!(std::fs::read_to_string(remote.join("file")).unwrap(), "kept\n");
    assert_eq!(mounts_below(&host.0), [""; 0].map(PathBuf::from));
}
