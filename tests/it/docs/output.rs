//! Compares the output that the manual shows with the real one. The scenario is in `tests/manual`.

use stead_testkit::{conda_program, require_program, require_root};

use crate::{STEAD, scripts};

#[test]
fn the_manual_shows_real_output() {
    let programs = ["busybox", "docker-registry", "git", "skopeo", "sshd", "strip", "umoci"];
    if require_root()
        && programs.into_iter().all(require_program)
        && ["ntfy", "pebble"].into_iter().all(|name| conda_program(name).is_some())
    {
        scripts::run("bash", &["tests/manual/run.sh", STEAD]);
    }
}
