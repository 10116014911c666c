//! Changes of an app from every source, their rollback and their undo, on a real agent.

mod access;
mod each_write;
mod risks;
mod scenarios;

use stead_testkit::{require_program, require_root};

/// Runs a script of this directory. The runner passes no arguments, so a copy sets them.
fn run(name: &str, arguments: &str) {
    if require_root() && ["busybox", "curl", "git", "jq"].into_iter().all(require_program) {
        let path = format!("{}/tests/it/changes/{name}.sh", env!("CARGO_MANIFEST_DIR"));
        let script = std::fs::read_to_string(path).unwrap();
        let copy = tempfile::NamedTempFile::new().unwrap();
        // The first line is a comment, so all lines keep their numbers.
        std::fs::write(&copy, format!("set -- {arguments} {script}")).unwrap();
        let copy = copy.path().to_str().unwrap();
        crate::scripts::run("bash", &["tests/differential/run.sh", crate::STEAD, copy]);
    }
}

#[test]
fn access_and_the_way_back_outlast_a_down() {
    run("undo", "");
}
