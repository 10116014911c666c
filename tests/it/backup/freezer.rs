//! The freezer of cgroup v2, which also works in the hybrid layout. `volumes` covers the version
//! that the host's tasks use.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use stead_backup::local::freezer;
use stead_testkit::lab::eventually;
use stead_testkit::{require, require_root};

/// A process that appends to a file, in a cgroup of its own.
struct Writer {
    child: Child,
    cgroup: PathBuf,
}

impl Drop for Writer {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        drop(fs::remove_dir(&self.cgroup));
    }
}

#[test]
fn cgroup_v2_pauses_and_resumes_a_writer() {
    let mounts = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new);
    let mount = mounts.into_iter().find(|mount| mount.join("cgroup.controllers").exists());
    if !require_root() || !require(mount.is_some(), "needs a cgroup v2 mount") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let output = dir.path().join("output");
    let cgroup = mount.unwrap().join(format!("stead-test-freezer-{}", std::process::id()));
    fs::create_dir(&cgroup).unwrap();
    let script = ["-c", "while :; do echo >>\"$0\"; done"];
    let child = Command::new("sh").args(script).arg(&output).spawn().unwrap();
    let writer = Writer { child, cgroup };
    fs::write(writer.cgroup.join("cgroup.procs"), writer.child.id().to_string()).unwrap();
    let size = || fs::metadata(&output).map_or(0, |metadata| metadata.len());
    eventually("the process writes", || (size() > 0).then_some(()));

    let file = writer.cgroup.join("cgroup.freeze");
    eventually("the cgroup is frozen", || freezer::freeze(&file).unwrap().then_some(()));
    let frozen_size = size();
    assert!(
        Command::new("cp").arg(&output).arg(dir.path().join("copy")).status().unwrap().success()
    );
    assert_eq!(size(), frozen_size);

    freezer::thaw(std::slice::from_ref(&file));
    eventually("the process writes again", || (size() > frozen_size).then_some(()));
    drop(writer);
    assert!(freezer::freeze(&file).unwrap(), "a removed cgroup counts as frozen");
}
