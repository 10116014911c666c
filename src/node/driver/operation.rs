//! The operations of a session with a container. They are also the JSON of the `session` route.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::ExecRequest;

/// An operation with standard streams and an exit code.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum Operation {
    /// Runs a command.
    Exec(ExecRequest, ExecOptions),
    /// Connects to the main process of a container with the option `attach`. Works once.
    Attach,
    /// Prints the processes, as a JSON list of rows with the columns of `ps -ef`.
    Processes,
    /// Prints a file or directory as a tar archive.
    Read { path: String, follows_link: bool },
    /// Extracts the tar archive on stdin.
    Write {
        path: String,
        /// Whether the archive is one file or directory, for which `path` may be a new name.
        is_single: bool,
        /// Whether the container's user, if it has one, owns the files.
        is_for_user: bool,
    },
}

/// Settings in which a command differs from the container's main process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ExecOptions {
    /// `user[:group]`, as names or IDs in the container.
    pub user: Option<String>,
    /// An existing absolute directory.
    pub work_dir: Option<String>,
    /// Grants all capabilities. Needs `allow_privileged`.
    pub privileged: bool,
    /// Discards the output, and reports exit code 0 once the command has started.
    pub detach: bool,
}
