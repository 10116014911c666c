//! The errors of a build.

use std::io;

use stead_driver::DriverError;
use stead_image::ImageError;
use stead_sys::error::ErrorKind;

/// The reason why a request has built nothing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The request or a setting must be corrected.
    #[error("{0}")]
    Invalid(String),
    /// The caller must upload its files.
    #[error("the node does not have the files of the build")]
    NeedsUpload,
    /// Too many requests wait.
    #[error("too many builds wait on this node; hint: retry when one has ended")]
    Busy,
    /// An operation on the host failed.
    #[error("failed to {0}")]
    Io(&'static str, #[source] io::Error),
    /// BuildKit's image is unavailable.
    #[error(
        "failed to get BuildKit: {0}; hint: load its image with `stead image load`, or run \
         buildkitd on the node"
    )]
    Unavailable(String),
    /// BuildKit's container did not start.
    #[error("failed to start BuildKit")]
    Driver(#[from] DriverError),
    /// The steps have no namespace on the bridge.
    #[error("failed to create the build's network: {0}; hint: `network: host` uses the node's")]
    Network(String),
    /// The daemon exited or does not respond.
    #[error("BuildKit is not ready: {0}")]
    NotReady(String),
    /// BuildKit has reported an error for a target.
    #[error("failed to build {0}: {1}")]
    Failed(String, String),
    /// The store has rejected the result.
    #[error("failed to store the image")]
    Store(#[source] Box<ImageError>),
    /// The caller has disconnected, or the agent stops.
    #[error("the build was cancelled, because the agent is stopping")]
    Cancelled,
}

impl From<ImageError> for BuildError {
    fn from(error: ImageError) -> Self {
        Self::Store(Box::new(error))
    }
}

impl BuildError {
    /// Classifies the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::NeedsUpload => ErrorKind::Conflict,
            Self::Busy => ErrorKind::Busy,
            _ => ErrorKind::Internal,
        }
    }
}

pub(crate) fn failed_to(action: &'static str) -> impl Fn(io::Error) -> BuildError {
    move |source| BuildError::Io(action, source)
}
