//! The node's ID and secret, generated once and stored in the state directory.

use std::io;
use std::path::{Path, PathBuf};

use stead_model::NodeId;
use stead_sys::{fs, ids};

/// Credentials of this node.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Random UUID, independent of the node's address and never reused.
    pub id: NodeId,
    /// Authenticates the node to the servers.
    pub secret: String,
}

/// Failure to load or store the node's identity.
#[derive(Debug, thiserror::Error)]
#[error("failed to {doing} node identity file `{}`", path.display())]
pub struct IdentityError {
    /// Path of the file.
    pub path: PathBuf,
    /// Operation that failed: `read` or `write`.
    pub doing: &'static str,
    /// Underlying error.
    #[source]
    pub source: io::Error,
}

impl Identity {
    /// Loads the identity from `dir`, generating it if necessary. The files have Nomad's names, so
    /// a Nomad node keeps its identity when it is migrated.
    pub fn load(dir: &Path) -> Result<Self, IdentityError> {
        Ok(Self {
            id: load_or_generate(&dir.join("client-id"))?.into(),
            secret: load_or_generate(&dir.join("secret-id"))?,
        })
    }

    /// Returns a number derived from the node ID.
    pub(crate) fn seed(&self) -> u64 {
        let digits: String = self.id.as_str().chars().filter(|c| *c != '-').take(16).collect();
        // Cannot fail: the ID is a UUID.
        u64::from_str_radix(&digits, 16).unwrap_or(1)
    }
}

fn load_or_generate(path: &Path) -> Result<String, IdentityError> {
    let failed = |doing| move |source| IdentityError { path: path.to_owned(), doing, source };
    match std::fs::read_to_string(path) {
        Ok(text) if is_uuid(text.trim()) => return Ok(text.trim().to_ascii_lowercase()),
        Ok(_) => {
            let source = io::Error::other(
                "expected a UUID; hint: copy the file from a backup to keep the node, or remove \
                 it to register as a new one",
            );
            return Err(failed("read")(source));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed("read")(error)),
    }
    let fresh = ids::uuid();
    fs::write_atomic(path, fresh.as_bytes(), 0o600).map_err(failed("write"))?;
    Ok(fresh)
}

fn is_uuid(text: &str) -> bool {
    let dashes = [8, 13, 18, 23];
    text.len() == 36
        && text.bytes().enumerate().all(|(n, byte)| {
            if dashes.contains(&n) { byte == b'-' } else { byte.is_ascii_hexdigit() }
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_is_stable_and_a_corrupt_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::load(dir.path()).unwrap();
        let again = Identity::load(dir.path()).unwrap();
        assert_eq!((&first.id, &first.secret), (&again.id, &again.secret));
        assert_ne!(first.id.as_str(), first.secret);
        std::fs::write(dir.path().join("client-id"), "nonsense").unwrap();
        assert!(Identity::load(dir.path()).is_err());
    }
}
