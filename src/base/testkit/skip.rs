//! Records tests that cannot run on this host.
//!
//! The test harness cannot skip a test at run time, so such a test returns early and is listed as
//! `ok`. Every early return must go through this module. `tests/run.sh` sets `STEAD_SKIP_LOG` and
//! summarizes that file. Without the variable, each skip is printed to stderr.

use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Names the file that receives one line per skip: the test, a tab and the reason.
const LOG_VARIABLE: &str = "STEAD_SKIP_LOG";

/// Records that the current test is skipped. `reason` reads like `needs root`.
///
/// In CI, a skip fails the run unless `tests/run.sh` expects its reason.
pub fn skip(reason: impl Display) {
    let test = current_test();
    let reason = reason.to_string().replace(['\t', '\n'], " ");
    // One write per line, so that concurrent tests do not interleave. Unlike `eprintln!`, a direct
    // write to stderr is not captured by the harness.
    let written = match std::env::var_os(LOG_VARIABLE) {
        Some(path) => File::options()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut log| log.write_all(format!("{test}\t{reason}\n").as_bytes())),
        None => std::io::stderr().write_all(format!("skipped: {test}: {reason}\n").as_bytes()),
    };
    assert!(written.is_ok(), "failed to record a skipped test in ${LOG_VARIABLE}: {written:?}");
}

/// Returns `condition`, and records a skip with `reason` if it is false.
#[must_use]
pub fn require(condition: bool, reason: impl Display) -> bool {
    if !condition {
        skip(reason);
    }
    condition
}

/// Returns whether the tests run as root, and records a skip if not.
#[must_use]
pub fn require_root() -> bool {
    require(nix::unistd::geteuid().is_root(), "needs root")
}

/// Returns whether `program` is in `PATH`, and records a skip if not.
#[must_use]
pub fn require_program(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = std::env::split_paths(&path).any(|dir| is_executable(&dir.join(program)));
    require(is_installed, format_args!("needs the program `{program}`"))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Returns the binary and the name of the test. Without nextest, the thread's name identifies it.
fn current_test() -> String {
    if let [Ok(binary), Ok(name)] = ["NEXTEST_BINARY_ID", "NEXTEST_TEST_NAME"].map(std::env::var) {
        return format!("{binary} {name}");
    }
    let thread = std::thread::current();
    let program = std::env::current_exe().unwrap_or_default();
    format!("{} {}", crate_name(&program), thread.name().unwrap_or("(unnamed thread)"))
}

/// Returns the name of a test binary without the hash that Cargo appends.
fn crate_name(program: &Path) -> &str {
    let name = program.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.rsplit_once('-').map_or(name, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crate_name_drops_the_hash() {
        assert_eq!(crate_name(Path::new("/t/deps/stead_client-0123abcd")), "stead_client");
        assert_eq!(crate_name(Path::new("it")), "it");
    }

    #[test]
    fn only_executable_files_are_programs() {
        assert!(is_executable(Path::new("/bin/sh")));
        assert!(!is_executable(Path::new("/bin")) && !is_executable(Path::new("/etc/passwd")));
    }
}
