//! Runs the README's quick start with the binary under test.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use stead_testkit::lab::isolate;
use stead_testkit::require_root;

use crate::STEAD;

#[test]
fn readme_quick_start_runs() {
    if !require_root() {
        return;
    }
    // Only the programs that download packages leave the test's network namespace.
    isolate();
    let (stubs, path) = (tempfile::tempdir().unwrap(), std::env::var("PATH").unwrap());
    for program in ["apt-get", "mmdebstrap"] {
        let (stub, pid) = (stubs.path().join(program), std::process::id());
        let script =
            format!("#!/bin/sh\nPATH='{path}' exec nsenter -n -t {pid} {program} \"$@\"\n");
        fs::write(&stub, script).unwrap();
        fs::set_permissions(stub, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let root = env!("CARGO_MANIFEST_DIR");
    // The script uses `examples/first-job.hcl` and `examples/image.sh`.
    let out = Command::new("bash")
        .arg(format!("{root}/examples/first-job.sh"))
        .env("STEAD", STEAD)
        .env("PATH", format!("{}:{path}", stubs.path().display()))
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&out.stdout);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "{}\n{stdout}\n{stderr}", out.status);
    assert!(stdout.contains("Served by nginx in a container that stead runs."), "{stdout}");
    assert!(stdout.contains("hello from first-job.greeting[0] on Linux"), "{stdout}");
}
