//! The errors of this crate.

use std::io;

/// Failure of an action on a remote host. The caller adds the host's name.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RemoteError {
    #[error("failed to {action}")]
    Io {
        action: &'static str,
        #[source]
        source: io::Error,
    },
    /// `ssh` has printed the cause.
    #[error("failed to log in with ssh")]
    Login,
    #[error("the SSH connection was lost")]
    Disconnected,
    #[error("failed to become root: {0}")]
    NotRoot(String),
    #[error("failed to start stead on the host: {0}")]
    NoRelay(String),
    #[error("failed to {action}: {output}")]
    Command { action: &'static str, output: String },
    #[error("the binary does not run on this host: {0}")]
    Incompatible(String),
    #[error("the file that arrived has another SHA-256 checksum than the one that was sent")]
    Corrupt,
    #[error("stead was not upgraded: the agent does not run the binary that was sent")]
    NotUpgraded,
}

impl RemoteError {
    pub(crate) fn io(action: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { action, source }
    }

    /// Returns the remedy, if there is a general one.
    pub fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::Io { .. } | Self::Command { .. } => return None,
            Self::Login => {
                "check that `ssh` alone reaches the host; keys and jump hosts go in ~/.ssh/config"
            }
            Self::Disconnected => "a step that has started continues; run the command again",
            Self::NotRoot(_) => "log in as root, or as a user who may run any command with sudo",
            Self::NoRelay(_) => "the host needs stead 0.3.0 or later; see `stead setup -host`",
            Self::Incompatible(_) => {
                "pass -binary with a static binary or a Debian package for the host's \
                 architecture; `systemd/build.sh` builds a static binary"
            }
            Self::Corrupt => "nothing was changed; run the command again",
            Self::NotUpgraded => {
                "on the host, run `sudo stead setup -check`, then `sudo systemctl restart stead`; \
                 `journalctl -u stead -e` shows the agent's log"
            }
        })
    }
}
