//! Generates root keys and uses them to encrypt and decrypt variable items.
//!
//! A root key is decrypted on each use. That takes about a microsecond and avoids a cache that
//! could go stale.

use std::path::Path;

use ring::rand::{SecureRandom as _, SystemRandom};
use stead_model::acl::Secret;
use stead_model::{Items, KeyId, RootKey, Sealed, Timestamp, VariableKey};
use stead_sys::error::ErrorKind;
use tokio::sync::watch;
use uuid::{Builder, Uuid, Version};

use super::cipher::Key;
use super::kek::{FileError, KeyEncryptionKey};
use super::signing::LegacyRsaKeys;

/// A failure to encrypt, decrypt or sign.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The root key was encrypted with a different key-encryption key, for example because the key
    /// file was lost.
    #[error(
        "root key {root_key} is encrypted with key-encryption key {sealed_with}, but this \
         server has {own}; hint: restore the file `key-encryption.key`, or create a new root \
         key (`operator root keyring rotate -now`)"
    )]
    OtherKey {
        /// ID of the root key.
        root_key: KeyId,
        /// ID of the key that encrypted it.
        sealed_with: KeyId,
        /// ID of this server's key.
        own: KeyId,
    },
    /// The key-encryption key of a snapshot is not available.
    #[error(
        "the snapshot's variables are encrypted with key-encryption key {key}, and {reason}; \
         hint: use `-passphrase-file` with the snapshot's passphrase, or with the file \
         `key-encryption.key` of the server that saved it"
    )]
    Locked {
        /// ID of the required key.
        key: KeyId,
        /// The reason that the key is not available.
        reason: &'static str,
    },
    /// A variable's root key does not exist.
    #[error("variable `{variable}` is encrypted with root key {root_key}, which does not exist")]
    Missing {
        /// The variable.
        variable: VariableKey,
        /// ID of the missing root key.
        root_key: KeyId,
    },
    /// The ciphertext failed authentication.
    #[error("failed to decrypt {0}: the data is corrupt or was modified")]
    Spoilt(String),
    /// A root key's RSA key could not be generated or loaded.
    #[error("RSA key of root key {root_key} is unavailable: {cause}")]
    Rsa {
        /// ID of the root key.
        root_key: KeyId,
        /// The underlying failure.
        cause: String,
    },
    /// The server shut down before the operation finished.
    #[error("server is shutting down")]
    Stopped,
}

impl KeyringError {
    /// Returns the error class, which determines the HTTP status.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Locked { .. } => ErrorKind::Denied,
            Self::OtherKey { .. } | Self::Missing { .. } | Self::Spoilt(_) | Self::Rsa { .. } => {
                ErrorKind::Internal
            }
            Self::Stopped => ErrorKind::Unavailable,
        }
    }
}

/// Generates root keys, and encrypts, decrypts and signs with them. Cheap to clone; clones share
/// state.
#[derive(Debug, Clone)]
pub struct Keyring {
    /// Replaced at most once, before it has encrypted anything.
    kek: watch::Sender<KeyEncryptionKey>,
    pub(super) legacy_rsa: LegacyRsaKeys,
}

impl Keyring {
    /// Creates a keyring whose root keys are encrypted with this key-encryption key.
    pub fn new(kek: KeyEncryptionKey) -> Self {
        Self { kek: watch::Sender::new(kek), legacy_rsa: LegacyRsaKeys::default() }
    }

    pub(super) fn kek(&self) -> KeyEncryptionKey {
        self.kek.borrow().clone()
    }

    /// Subscribes to the key-encryption key, which changes on [`Self::adopt`].
    pub fn follow(&self) -> watch::Receiver<KeyEncryptionKey> {
        self.kek.subscribe()
    }

    /// Exports the key-encryption key for another server of the cluster. The result is secret.
    pub fn share(&self) -> String {
        self.kek().to_base64()
    }

    /// Derives the management token, which is the same on every server. Each `salt` yields a
    /// different token.
    pub fn management_token(&self, salt: &str) -> Secret {
        self.kek().management_token(salt)
    }

    /// Derives the secret that authenticates OIDC login attempts.
    pub(crate) fn login_secret(&self) -> ring::hmac::Tag {
        self.kek().login_secret()
    }

    /// Replaces the key-encryption key with one exported by another server, and stores it in
    /// `directory`.
    pub fn adopt(&self, directory: &Path, shared: &str) -> Result<(), FileError> {
        let kek = KeyEncryptionKey::replace(directory, shared)?;
        self.kek.send_replace(kek);
        Ok(())
    }

    /// Generates a root key whose RSA key is generated separately and stored in the state.
    pub(crate) fn generate_root_key(&self, now: Timestamp) -> RootKey {
        self.new_root_key(Builder::from_custom_bytes(random()).into_uuid().to_string().into(), now)
    }

    /// Generates a root key in the format of stead 0.1.0, whose RSA key is derived from it. Servers
    /// create these only during a rolling upgrade.
    pub fn make(&self, now: Timestamp) -> RootKey {
        self.new_root_key(stead_sys::ids::uuid().into(), now)
    }

    fn new_root_key(&self, id: KeyId, now: Timestamp) -> RootKey {
        let sealed = self.encrypt_root_key(&id, &Key(random()));
        RootKey { id, create_time: now, sealed, ..RootKey::default() }
    }

    pub(super) fn encrypt_root_key(&self, id: &KeyId, key: &Key) -> Sealed {
        let kek = self.kek();
        let data = kek.key.encrypt(random(), &root_key_aad(id), key.0.to_vec());
        Sealed { key_id: kek.id, data: data.into() }
    }

    /// Encrypts the items of variable `key`.
    pub fn seal(
        &self,
        root_key: &RootKey,
        key: &VariableKey,
        items: &Items,
    ) -> Result<Sealed, KeyringError> {
        // Serializing a map of strings cannot fail.
        let bytes = serde_json::to_vec(items).unwrap_or_default();
        let data = self.root_key(root_key)?.encrypt(random(), &variable_aad(key), bytes);
        Ok(Sealed { key_id: root_key.id.clone(), data: data.into() })
    }

    /// Decrypts the items of variable `key`.
    pub fn open(
        &self,
        root_key: &RootKey,
        key: &VariableKey,
        sealed: &Sealed,
    ) -> Result<Items, KeyringError> {
        let plaintext = self.root_key(root_key)?.decrypt(&variable_aad(key), &sealed.data);
        plaintext
            .and_then(|bytes| stead_sys::json::from_slice(&bytes).ok())
            .ok_or_else(|| KeyringError::Spoilt(format!("variable `{key}`")))
    }

    pub(super) fn root_key(&self, root_key: &RootKey) -> Result<Key, KeyringError> {
        let (id, sealed, kek) = (&root_key.id, &root_key.sealed, self.kek());
        if sealed.key_id != kek.id {
            return Err(KeyringError::OtherKey {
                root_key: id.clone(),
                sealed_with: sealed.key_id.clone(),
                own: kek.id,
            });
        }
        let plaintext = kek.key.decrypt(&root_key_aad(id), &sealed.data);
        plaintext
            .and_then(|bytes| bytes.try_into().ok())
            .map(Key)
            .ok_or_else(|| KeyringError::Spoilt(format!("root key {id}")))
    }
}

/// Whether a root key's RSA key is generated and stored, rather than derived as in stead 0.1.0.
///
/// The UUID version of the ID records this: 8 for generated, 4 for derived. Unlike a new field, the
/// ID survives when a 0.1.0 server rewrites the row.
pub(crate) fn has_generated_rsa_key(id: &KeyId) -> bool {
    Uuid::try_parse(id.as_str()).is_ok_and(|id| id.get_version() == Some(Version::Custom))
}

fn root_key_aad(id: &KeyId) -> String {
    format!("root key {id}")
}

fn variable_aad(key: &VariableKey) -> String {
    format!("variable {key}")
}

/// Returns cryptographically secure random bytes.
pub(super) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("getrandom does not fail after boot");
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn keyring() -> Keyring {
        Keyring::new(KeyEncryptionKey::in_memory())
    }

    proptest! {
        #[test]
        fn items_round_trip(items in proptest::collection::btree_map(".*", ".*", 0..5)) {
            let (keyring, items) = (keyring(), Items(items));
            let root_key = keyring.make(Timestamp(1));
            let (here, there) = (VariableKey::new("default", "a"), VariableKey::new("default", "b"));
            let sealed = keyring.seal(&root_key, &here, &items).unwrap();
            prop_assert_eq!(keyring.open(&root_key, &here, &sealed), Ok(items));
            let corrupt = KeyringError::Spoilt("variable `default/b`".to_owned());
            prop_assert_eq!(keyring.open(&root_key, &there, &sealed), Err(corrupt));
        }
    }

    #[test]
    fn servers_with_a_shared_kek_decrypt_each_others_data() {
        let (dir, key) = (tempfile::tempdir().unwrap(), VariableKey::new("default", "a"));
        let (one, other) = (keyring(), Keyring::new(KeyEncryptionKey::open(dir.path()).unwrap()));
        other.adopt(dir.path(), &one.share()).unwrap();
        let root_key = one.make(Timestamp(1));
        let sealed = one.seal(&root_key, &key, &Items::default()).unwrap();
        let again = Keyring::new(KeyEncryptionKey::open(dir.path()).unwrap());
        for keyring in [other, again] {
            assert_eq!(keyring.open(&root_key, &key, &sealed), Ok(Items::default()));
        }
    }

    #[test]
    fn wrong_kek_error_names_the_root_key() {
        let key = VariableKey::new("default", "a");
        let root_key = keyring().make(Timestamp(1));
        let error = keyring().seal(&root_key, &key, &Items::default()).unwrap_err().to_string();
        assert!(error.contains(root_key.id.as_str()) && error.contains("rotate -now"), "{error}");
    }
}
