//! The only module that builds subprocess commands, so that no child inherits the agent's
//! environment or stdin.

use std::ffi::OsStr;
use std::process::{Command, Stdio};

/// Returns a command with a null stdin and only `PATH` in its environment.
#[expect(clippy::disallowed_methods, reason = "only this function may create a Command")]
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).env_clear();
    if let Some(path) = std::env::var_os("PATH") {
        command.env("PATH", path);
    }
    command
}
