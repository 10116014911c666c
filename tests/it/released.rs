//! The binaries of earlier releases, and clusters in which they run beside this one.

use std::path::PathBuf;
use std::process::Command;

use stead_testkit::{require_program, require_root, skip};

use crate::{STEAD, remote, scripts};

/// Exit status of `tests/released.sh` for a binary that has not been built.
const UNAVAILABLE: i32 = 69;

/// Returns the binary of `version`, or records a skip. A build would exceed the test's timeout.
pub(crate) fn binary(version: &str) -> Option<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released.sh");
    let output = Command::new("bash").args([script, "--cached", version]).output().unwrap();
    let problem = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(UNAVAILABLE) {
        skip(problem.trim());
        return None;
    }
    assert!(output.status.success(), "{problem}");
    Some(PathBuf::from(String::from_utf8(output.stdout).unwrap().trim_end()))
}

fn scenario(name: &str) {
    let Some(before) = binary("0.2.0") else { return };
    if require_root() && ["busybox", "git", "jq"].into_iter().all(require_program) {
        let before = format!("STEAD_TEST_BEFORE={}", before.display());
        let script = format!("tests/mixed-versions/{name}.sh");
        scripts::run(
            "env",
            &[before.as_str(), "bash", "tests/differential/run.sh", STEAD, &script],
        );
    }
}

#[test]
fn features_wait_for_the_last_server() {
    scenario("servers");
}

#[test]
fn an_older_node_gets_no_setting_that_it_would_ignore() {
    scenario("nodes");
}

#[test]
fn upgrade_from_0_3_0_loses_no_request_and_keeps_all_data() {
    if let Some(before) = binary("0.3.0") {
        remote::scenario("apps", Some(&before));
    }
}
