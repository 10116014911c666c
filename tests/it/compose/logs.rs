//! The order and the times of lines, and `compose logs -f`.

/// Runs a script of this directory in the differential test's lab, on stead alone.
pub(crate) fn assert_script_succeeds(name: &str) {
    let mut bash = std::process::Command::new("bash");
    bash.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests"));
    let output = bash
        .args(["differential/run.sh", crate::STEAD, &format!("it/compose/{name}")])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

#[test]
fn lines_keep_their_order_across_restarts_and_new_replicas() {
    if stead_testkit::require_root() {
        assert_script_succeeds("logs.sh");
    }
}
