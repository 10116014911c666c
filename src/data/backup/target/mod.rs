//! Backup targets: a directory, S3-compatible storage or an SFTP server.
//!
//! A [`Target`] holds everything that a node needs to reach the repository, including credentials
//! and the SSH host key. The CLI builds it with [`complete`], and the worker process opens it. This
//! module moves opaque files; encryption and the repository format belong to `rustic_core`.

mod access;
mod backend;
mod directory;
mod disk;
mod error;
pub(crate) mod form;
pub mod fuzz;
mod location;
mod s3;
mod sftp;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

pub use access::{Access, Completed, complete};
pub use backend::Backend;
use backend::Store;
pub(crate) use disk::await_disk;
pub use disk::unmounted_disk;
pub use error::{Failure, TargetError};
use location::Location;
use serde::{Deserialize, Serialize};
use stead_sys::http_client::HttpClientConfig;

/// Maximum size of all credentials of a target together.
const MAX_CREDENTIAL_BYTES: usize = 32 << 10;

/// Location of a repository with its credentials. Only the serialized form contains secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Target {
    #[serde(rename = "URL")]
    location: Location,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    s3: Option<s3::Credentials>,
    #[serde(rename = "SSH", default, skip_serializing_if = "Option::is_none")]
    ssh: Option<sftp::Credentials>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    append_only: bool,
}

impl Target {
    /// Declares whether the credentials can only add files. Nothing is then deleted or overwritten.
    #[must_use]
    pub fn with_append_only(self, append_only: bool) -> Self {
        Self { append_only, ..self }
    }

    /// Returns whether the credentials can only add files.
    pub fn is_append_only(&self) -> bool {
        self.append_only
    }

    /// Returns the path of a directory target.
    pub fn directory(&self) -> Option<&Path> {
        match &self.location {
            Location::Directory(path) => Some(Path::new(path)),
            Location::S3(_) | Location::Sftp(_) => None,
        }
    }

    /// Returns the value for restic's `--repo` option.
    pub fn restic_url(&self) -> String {
        self.location.to_string()
    }

    /// Checks that the credentials are present and well-formed, without connecting.
    pub fn validate(&self) -> Result<(), TargetError> {
        if serde_json::to_vec(self).map_or(0, |json| json.len()) > MAX_CREDENTIAL_BYTES {
            return Err(TargetError::invalid("the target's credentials are larger than 32 KiB"));
        }
        match &self.location {
            Location::Directory(_) => Ok(()),
            Location::S3(_) => self.s3.as_ref().ok_or_else(|| self.incomplete())?.validate(),
            Location::Sftp(_) => self.ssh.as_ref().ok_or_else(|| self.incomplete())?.validate(),
        }
    }

    /// Returns the backend, which connects on first use. Its methods block, so it must not be
    /// opened or used in an async task.
    pub fn open(&self, outbound: &HttpClientConfig) -> Result<Arc<Backend>, TargetError> {
        self.validate()?;
        let store: Box<dyn Store> = match (&self.location, &self.s3, &self.ssh) {
            (Location::Directory(path), ..) => Box::new(directory::Directory::new(path)),
            (Location::S3(at), Some(keys), _) => Box::new(s3::S3::new(at, keys, outbound)?),
            (Location::Sftp(at), _, Some(keys)) => Box::new(sftp::Sftp::new(at, keys)?),
            (Location::S3(_) | Location::Sftp(_), ..) => return Err(self.incomplete()),
        };
        Ok(Arc::new(Backend::new(self.to_string(), store, self.append_only)))
    }

    fn incomplete(&self) -> TargetError {
        TargetError::invalid(format!("the target {self} has no credentials"))
            .with_hint("set the target with `stead backup init`")
    }
}

impl FromStr for Target {
    type Err = TargetError;

    /// Parses a URL. The result has no credentials.
    fn from_str(url: &str) -> Result<Self, TargetError> {
        Ok(Self { location: Location::parse(url, None)?, s3: None, ssh: None, append_only: false })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(f)
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Target({self})")
    }
}
