//! ◇ The key that root keys are sealed with: made once, kept in a file that only its owner can read, or in memory.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use sha2::Digest as _;
use stead_model::KeyId;
use stead_model::acl::Secret;
use stead_sys::fs::write_atomic;

use super::cipher::{KEY_LEN, Key};
use super::keyring::random;

/// The file's name in the server's data directory.
const FILE: &str = "key-encryption.key";

/// Why the key could not be had.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file could not be read.
    #[error("key-encryption key `{}`: read", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The file could not be made.
    #[error("key-encryption key `{}`: write", path.display())]
    Write {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Others can read it.
    #[error(
        "key-encryption key `{}`: others than its owner may read it; `chmod 600 {}`",
        path.display(),
        path.display()
    )]
    Open {
        /// Which.
        path: PathBuf,
    },
    /// It holds something else.
    #[error(
        "key-encryption key `{}`: it does not hold the base64 of {KEY_LEN} bytes; put back the one that was there",
        path.display()
    )]
    Spoilt {
        /// Which.
        path: PathBuf,
    },
    /// What another server shares is no key.
    #[error("the key that another server shares is not the base64 of {KEY_LEN} bytes")]
    Shared,
}

/// The key that root keys are sealed with.
#[derive(Debug, Clone)]
pub struct KeyEncryptionKey {
    pub(super) id: KeyId,
    pub(super) key: Key,
}

impl KeyEncryptionKey {
    /// A new one. What is sealed with it can be opened for as long as this process runs.
    pub fn in_memory() -> Self {
        Self::new(Key(random()))
    }

    /// The one in `directory`, which is made when there is none.
    pub fn open(directory: &Path) -> Result<Self, FileError> {
        let path = directory.join(FILE);
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                let mode = std::fs::metadata(&path).map(|file| file.permissions().mode());
                if mode.is_ok_and(|mode| mode & 0o077 != 0) {
                    return Err(FileError::Open { path });
                }
                read(&text).ok_or(FileError::Spoilt { path })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let made = Self::in_memory();
                made.write(&path)?;
                Ok(made)
            }
            Err(source) => Err(FileError::Read { path, source }),
        }
    }

    /// Keeps the one that another server [shared](super::Keyring::share) in `directory`, in place of what was there.
    pub(super) fn replace(directory: &Path, shared: &str) -> Result<Self, FileError> {
        let key = read(shared).ok_or(FileError::Shared)?;
        key.write(&directory.join(FILE))?;
        Ok(key)
    }

    /// A secret that opens everything. It follows from the key, so all servers of a cluster know it, also when nothing of
    /// their state is left, and nobody can take it from those who can read the key anyway. Each `salt` gives another.
    pub(super) fn management_token(&self, salt: &str) -> Secret {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.key.0);
        let tag = hmac::sign(&key, format!("stead management token{salt}").as_bytes());
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&tag.as_ref()[..16]);
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string().into()
    }

    fn write(&self, path: &Path) -> Result<(), FileError> {
        let text = format!("{}\n", self.text());
        write_atomic(path, text.as_bytes(), 0o600)
            .map_err(|source| FileError::Write { path: path.to_owned(), source })
    }

    pub(super) fn text(&self) -> String {
        STANDARD.encode(self.key.0)
    }

    /// Its id tells it from others, and nothing else.
    fn new(key: Key) -> Self {
        let hash = sha2::Sha256::digest(key.0);
        let start = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
        Self { id: format!("{start:016x}").into(), key }
    }
}

/// The key that a file or another server has as text.
pub(super) fn read(text: &str) -> Option<KeyEncryptionKey> {
    let bytes = STANDARD.decode(text.trim()).ok()?;
    bytes.try_into().ok().map(|bytes| KeyEncryptionKey::new(Key(bytes)))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;

    use super::*;

    #[test]
    fn the_file_is_made_once_and_for_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let made = KeyEncryptionKey::open(dir.path()).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let again = KeyEncryptionKey::open(dir.path()).unwrap();
        assert_eq!(made.management_token(""), again.management_token(""));
        assert_ne!(made.management_token(""), KeyEncryptionKey::in_memory().management_token(""));
        assert_ne!(made.management_token(""), made.management_token("salt"));
        assert_eq!((made.id, made.key.0), (again.id, again.key.0));

        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let refused = KeyEncryptionKey::open(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("chmod 600"), "{refused}");
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        std::fs::write(&path, "YQ==").unwrap();
        assert!(matches!(KeyEncryptionKey::open(dir.path()), Err(FileError::Spoilt { .. })));
    }
}
