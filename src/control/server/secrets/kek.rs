//! The key-encryption key, which encrypts root keys. It is generated once and stored in a file with
//! mode 0600, or held in memory.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use sha2::Digest as _;
use stead_model::acl::Secret;
use stead_model::{KeyId, RootKey};
use stead_sys::escape::ShellWord;
use stead_sys::fs::write_atomic;

use super::cipher::{KEY_LEN, Key};
use super::keyring::random;

/// File name in the server's data directory.
const KEY_FILE: &str = "key-encryption.key";

/// A failure to load or store the key-encryption key.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file could not be read.
    #[error("failed to read key-encryption key `{}`", path.display())]
    Read {
        /// Path of the key file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file could not be written.
    #[error("failed to write key-encryption key `{}`", path.display())]
    Write {
        /// Path of the key file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The file is accessible to users other than its owner.
    #[error(
        "key-encryption key `{}` is accessible to other users; hint: run `chmod 600 {}`",
        path.display(),
        ShellWord(&path.to_string_lossy())
    )]
    Open {
        /// Path of the key file.
        path: PathBuf,
    },
    /// The file does not contain a valid key.
    #[error(
        "invalid key-encryption key `{}`: expected {KEY_LEN} base64-encoded bytes; hint: \
         restore the original file",
        path.display()
    )]
    Spoilt {
        /// Path of the key file.
        path: PathBuf,
    },
    /// The key received from another server is invalid.
    #[error(
        "invalid key-encryption key from another server: expected {KEY_LEN} base64-encoded bytes"
    )]
    Shared,
}

/// The key that encrypts root keys.
#[derive(Debug, Clone)]
pub struct KeyEncryptionKey {
    pub(super) id: KeyId,
    pub(super) key: Key,
}

impl KeyEncryptionKey {
    /// Generates a key that is not persisted. Data encrypted with it is lost when the process
    /// exits.
    pub fn in_memory() -> Self {
        Self::new(Key(random()))
    }

    /// Returns the path of the key file in `directory`.
    pub fn path(directory: &Path) -> PathBuf {
        directory.join(KEY_FILE)
    }

    /// Loads the key from `directory`, generating it if the file does not exist.
    pub fn open(directory: &Path) -> Result<Self, FileError> {
        if let Some(key) = Self::read(directory)? {
            return Ok(key);
        }
        let generated = Self::in_memory();
        generated.write(&Self::path(directory))?;
        Ok(generated)
    }

    /// Loads the key from `directory`. Returns `None` if the file does not exist.
    pub fn read(directory: &Path) -> Result<Option<Self>, FileError> {
        let path = Self::path(directory);
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                let mode = std::fs::metadata(&path).map(|file| file.permissions().mode());
                if mode.is_ok_and(|mode| mode & 0o077 != 0) {
                    return Err(FileError::Open { path });
                }
                parse_kek(&text).map(Some).ok_or(FileError::Spoilt { path })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(FileError::Read { path, source }),
        }
    }

    /// Returns whether `root_key` was encrypted with this key.
    pub fn decrypts(&self, root_key: &RootKey) -> bool {
        root_key.sealed.key_id == self.id
    }

    /// Stores a key [exported](super::Keyring::share) by another server in `directory`, replacing
    /// any existing key.
    pub(super) fn replace(directory: &Path, shared: &str) -> Result<Self, FileError> {
        let key = parse_kek(shared).ok_or(FileError::Shared)?;
        key.write(&directory.join(KEY_FILE))?;
        Ok(key)
    }

    /// Derives the management token. Each `salt` yields a different token.
    ///
    /// Because it is derived, every server knows the token even if the state is lost, and a user
    /// who can read the key file cannot be locked out.
    pub(super) fn management_token(&self, salt: &str) -> Secret {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.key.0);
        let tag = hmac::sign(&key, format!("stead management token{salt}").as_bytes());
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&tag.as_ref()[..16]);
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string().into()
    }

    /// Derives the secret that authenticates OIDC login attempts.
    pub(super) fn login_secret(&self) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.key.0), b"stead login attempts")
    }

    fn write(&self, path: &Path) -> Result<(), FileError> {
        let to_base64 = format!("{}\n", self.to_base64());
        write_atomic(path, to_base64.as_bytes(), 0o600)
            .map_err(|source| FileError::Write { path: path.to_owned(), source })
    }

    pub(super) fn to_base64(&self) -> String {
        STANDARD.encode(self.key.0)
    }

    /// The ID is a truncated hash, which identifies the key without revealing it.
    fn new(key: Key) -> Self {
        let hash = sha2::Sha256::digest(key.0);
        let start = hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte));
        Self { id: format!("{start:016x}").into(), key }
    }
}

/// Parses a base64-encoded key.
pub(super) fn parse_kek(to_base64: &str) -> Option<KeyEncryptionKey> {
    let bytes = STANDARD.decode(to_base64.trim()).ok()?;
    bytes.try_into().ok().map(|bytes| KeyEncryptionKey::new(Key(bytes)))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;

    use super::*;

    #[test]
    fn key_file_is_created_once_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(KEY_FILE);
        let generated = KeyEncryptionKey::open(dir.path()).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let reopened = KeyEncryptionKey::open(dir.path()).unwrap();
        assert_eq!(generated.management_token(""), reopened.management_token(""));
        assert_ne!(
            generated.management_token(""),
            KeyEncryptionKey::in_memory().management_token("")
        );
        assert_ne!(generated.management_token(""), generated.management_token("salt"));
        assert_eq!((generated.id, generated.key.0), (reopened.id, reopened.key.0));

        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let error = KeyEncryptionKey::open(dir.path()).unwrap_err().to_string();
        assert!(error.contains("chmod 600"), "{error}");
        std::fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        std::fs::write(&path, "YQ==").unwrap();
        assert!(matches!(KeyEncryptionKey::open(dir.path()), Err(FileError::Spoilt { .. })));
    }
}
