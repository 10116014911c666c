//! Failures to mount or unmount a CSI volume.

use std::io;
use std::path::{Path, PathBuf};

use stead_csi::CsiError;
use stead_sys::error::ErrorKind;

use crate::journal::JournalError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MountError {
    #[error(transparent)]
    Plugin(#[from] CsiError),
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error("{0}")]
    ClaimRefused(String),
    #[error("timed out waiting for the claim: {0}")]
    ClaimTimeout(String),
    #[error("CSI plugin `{plugin}` is not available on this node: {cause}")]
    PluginUnavailable { plugin: String, cause: String },
    #[error(
        "CSI plugin `{0}` reported success, but the volume is not mounted on the host; hint: run the \
         plugin with `privileged = true`"
    )]
    NotMounted(String),
    #[error("failed to {action} `{}`", path.display())]
    Host {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl MountError {
    /// Returns a function that wraps the error of `action` on a host path.
    pub(super) fn host(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::Host { action, path, source }
    }

    /// Returns the error class. Only `Invalid` is permanent.
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::ClaimRefused(_) => ErrorKind::Invalid,
            Self::Plugin(_) | Self::ClaimTimeout(_) | Self::PluginUnavailable { .. } => {
                ErrorKind::Unavailable
            }
            Self::Journal(_) | Self::NotMounted(_) | Self::Host { .. } => ErrorKind::Internal,
        }
    }
}
