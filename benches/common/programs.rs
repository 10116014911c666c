//! Installs the programs that stead is compared with.

use std::path::{Path, PathBuf};

use stead_sys::command::command;

/// Returns the path of a program from conda-forge, or `None` if it cannot be installed.
pub(crate) fn install(program: &str) -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs.sh");
    let output = command("bash").arg(script).arg(program).output().unwrap();
    if !output.status.success() {
        println!("skipped {program}: {}", String::from_utf8_lossy(&output.stderr).trim());
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).trim().into())
}
