//! Runs the README's quick start with the binary under test.

use std::process::Command;

use stead_testkit::require_root;

#[test]
fn readme_quick_start_runs() {
    if !require_root() {
        return;
    }
    let root = env!("CARGO_MANIFEST_DIR");
    // The script uses `examples/first-job.hcl` and `examples/image.sh`.
    let out = Command::new("bash")
        .arg(format!("{root}/examples/first-job.sh"))
        .env("STEAD", env!("CARGO_BIN_EXE_stead"))
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&out.stdout);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "{}\n{stdout}\n{stderr}", out.status);
    assert!(stdout.contains("Served by nginx in a container that stead runs."), "{stdout}");
    assert!(stdout.contains("hello from first-job.greeting[0] on Linux"), "{stdout}");
}
