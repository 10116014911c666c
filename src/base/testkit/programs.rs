//! Programs and images that scripts install or build once, and cache in the target directory.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::{Command, Output};

use nix::sched::{CloneFlags, setns};

use crate::docs::root;
use crate::skip;

/// Exit status of `tests/it/prebuilt.sh` if this host lacks a tool or a download.
const UNAVAILABLE: i32 = 69;

/// Returns the path of `program`, such as Consul or Vault, which `tests/programs.sh` installs on
/// first use. Records a skip if that fails.
pub fn conda_program(program: &str) -> Option<PathBuf> {
    let cause = match run_script("tests/programs.sh", program) {
        Ok(output) if output.status.success() => return Some(printed_path(&output)),
        Ok(output) => last_error(&output),
        Err(error) => error.to_string(),
    };
    skip(format_args!("needs `{program}` from conda-forge: {cause}"));
    None
}

/// Returns the path of an image or program that `tests/it/prebuilt.sh` builds on first use. Records
/// a skip if this host cannot build it, and panics if the build fails.
pub fn prebuilt(name: &str) -> Option<PathBuf> {
    let output = run_script("tests/it/prebuilt.sh", name).expect("bash is installed");
    if output.status.code() == Some(UNAVAILABLE) {
        skip(last_error(&output));
        return None;
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "failed to build {name}:\n{errors}");
    Some(printed_path(&output))
}

/// Runs a script in the network namespace of the main thread, where downloads work.
#[expect(clippy::disallowed_methods, reason = "tests have no async runtime to block")]
fn run_script(script: &str, argument: &str) -> io::Result<Output> {
    let run = || {
        // This fails without privileges, and then no thread has left that namespace.
        setns(File::open("/proc/self/ns/net")?, CloneFlags::CLONE_NEWNET).unwrap_or_default();
        Command::new("bash").arg(root().join(script)).arg(argument).output()
    };
    std::thread::scope(|scope| scope.spawn(run).join().expect("the thread does not panic"))
}

fn printed_path(output: &Output) -> PathBuf {
    String::from_utf8_lossy(&output.stdout).trim_end().into()
}

fn last_error(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default().to_owned()
}
