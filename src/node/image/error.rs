//! Error type of the image store. Pure: no I/O, clock or randomness.

use std::io;
use std::path::PathBuf;

use stead_sys::error::ErrorKind;

use super::digest::Digest;
use super::layers::LayerError;
use super::local::LocalError;
use super::manifest::ManifestError;
use super::registry::RegistryError;

/// Failure to pull, load or remove an image. `image` is the canonical reference.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("image `{image}`")]
    Registry {
        image: String,
        #[source]
        source: RegistryError,
    },
    #[error("image `{image}`")]
    Local {
        image: String,
        #[source]
        source: LocalError,
    },
    #[error("image `{image}`")]
    Manifest {
        image: String,
        #[source]
        source: ManifestError,
    },
    #[error("image `{image}`: invalid JSON in config `{digest}`")]
    Config {
        image: String,
        digest: Digest,
        #[source]
        source: serde_json::Error,
    },
    #[error("image `{image}` is for `{os}`, not for linux")]
    System { image: String, os: String },
    #[error("image `{image}`: layer `{layer}`")]
    Layer {
        image: String,
        layer: Digest,
        #[source]
        source: Box<LayerError>,
    },
    #[error("image `{image}` is not in the store")]
    NotPresent { image: String },
    #[error("image `{image}` is in use")]
    InUse { image: String },
    #[error("image archive is larger than {most} bytes")]
    TooLong { most: u64 },
    #[error(
        "not enough disk space for the image in `{path}`: {free} bytes are free, of which \
         {reserve} are reserved; hint: free disk space, for example with `stead image gc`"
    )]
    NoRoom { path: PathBuf, free: u64, reserve: u64 },
    #[error("pull of image `{image}` was cancelled because the agent is shutting down")]
    Stopped { image: String },
    #[error("image store `{path}` is used by another process")]
    Locked { path: PathBuf },
    #[error("image store: failed to {action} `{path}`")]
    Store {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl ImageError {
    /// Classifies the error for the caller.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Registry { source, .. } => match source.cause() {
                RegistryError::NotFound { .. } => ErrorKind::NotFound,
                RegistryError::Unauthorized { .. } => ErrorKind::Denied,
                RegistryError::Unreachable { .. } | RegistryError::Tls { .. } => {
                    ErrorKind::Unavailable
                }
                RegistryError::Busy { .. } => ErrorKind::Busy,
                RegistryError::Digest { .. }
                | RegistryError::Answer { .. }
                | RegistryError::TooLong { .. } => ErrorKind::Invalid,
                RegistryError::Credentials { .. } | RegistryError::File { .. } => {
                    ErrorKind::Invalid
                }
                RegistryError::Client(_) | RegistryError::Detailed { .. } => ErrorKind::Internal,
            },
            Self::Local {
                source: LocalError::Open(..) | LocalError::NoSuchImage { .. }, ..
            } => ErrorKind::NotFound,
            Self::Layer { source, .. } => match &**source {
                LayerError::Store(_) => ErrorKind::Internal,
                LayerError::Entry { source, .. } if source.is_host_error() => ErrorKind::Internal,
                LayerError::Blob(_) => ErrorKind::Unavailable,
                _ => ErrorKind::Invalid,
            },
            Self::Local { .. }
            | Self::Manifest { .. }
            | Self::Config { .. }
            | Self::System { .. }
            | Self::TooLong { .. } => ErrorKind::Invalid,
            Self::NotPresent { .. } => ErrorKind::NotFound,
            Self::InUse { .. } | Self::Locked { .. } => ErrorKind::Conflict,
            Self::Stopped { .. } | Self::NoRoom { .. } => ErrorKind::Unavailable,
            Self::Store { .. } => ErrorKind::Internal,
        }
    }
}
