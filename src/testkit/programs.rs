//! Programs from conda-forge, such as Consul and Vault, that `tests/programs.sh` installs.

use std::path::PathBuf;
use std::process::Command;

use crate::docs::root;
use crate::skip;

/// Returns the path of `program`, and installs it on first use. Records a skip if that fails.
#[expect(clippy::disallowed_methods, reason = "tests have no async runtime to block")]
pub fn conda_program(program: &str) -> Option<PathBuf> {
    let output = Command::new("bash").arg(root().join("tests/programs.sh")).arg(program).output();
    let cause = match output {
        Ok(output) if output.status.success() => {
            return Some(String::from_utf8_lossy(&output.stdout).trim_end().into());
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    let cause = cause.lines().last().unwrap_or_default();
    skip(format_args!("needs `{program}` from conda-forge: {cause}"));
    None
}
