//! Errors of CNI networks. Pure: no I/O, clock or randomness.

use std::io;

/// Failure to use a CNI network.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CniError {
    /// The node lacks the network, a plugin or a daemon. The text names the fix.
    #[error("{0}")]
    Unavailable(String),
    /// An argument cannot be passed to plugins.
    #[error("invalid CNI argument `{key}`: {problem}")]
    Argument {
        /// Start of the key.
        key: String,
        /// The violated rule.
        problem: &'static str,
    },
    /// A plugin reported an error, crashed or returned an invalid result.
    #[error("plugin `{plugin}` failed in {command}: {cause}")]
    Plugin {
        /// The plugin's `type`.
        plugin: String,
        /// `ADD`, `DEL` or `VERSION`.
        command: &'static str,
        /// Bounded text without control characters.
        cause: String,
    },
    /// A plugin was killed at its deadline.
    #[error("plugin `{plugin}` did not finish {command} within {seconds} s and was killed{hint}")]
    Timeout {
        /// The plugin's `type`.
        plugin: String,
        /// `ADD`, `DEL` or `VERSION`.
        command: &'static str,
        /// The time limit.
        seconds: u64,
        /// Empty, or the likely cause with its separator.
        hint: &'static str,
    },
    /// An operation on the namespace failed.
    #[error("failed to {action} the network namespace")]
    Namespace {
        /// The failed operation.
        action: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}
