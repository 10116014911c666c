//! ◇ Makes root keys, and seals and opens the items of variables with them.
//!
//! A root key is opened where it is used: that costs a microsecond, and so none is kept and none can be an old one.

use std::path::Path;

use ring::rand::{SecureRandom as _, SystemRandom};
use stead_model::acl::Secret;
use stead_model::{Items, KeyId, RootKey, Sealed, Timestamp, VariableKey};
use stead_sys::error::Kind;
use tokio::sync::watch;

use super::cipher::Key;
use super::kek::{FileError, KeyEncryptionKey};
use super::signing::RsaKeys;

/// Why something stays sealed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The root key was sealed on another server, or before a file was lost.
    #[error(
        "root key {root_key} is sealed with the key-encryption key {sealed_with}, and this server has {own}: \
         put back the file `key-encryption.key`, or go on with a new root key (`operator root keyring rotate -now`)"
    )]
    OtherKey {
        /// Which.
        root_key: KeyId,
        /// With what.
        sealed_with: KeyId,
        /// What there is.
        own: KeyId,
    },
    /// A snapshot's root keys are sealed with a key that nobody gave.
    #[error(
        "its variables are sealed with the key-encryption key {key}, and {reason}: \
         give the passphrase it was saved with, or the file `key-encryption.key` of the server that saved it \
         (`-passphrase-file`)"
    )]
    Locked {
        /// With what.
        key: KeyId,
        /// Why that is not there.
        reason: &'static str,
    },
    /// The root key is not there.
    #[error("variable `{variable}` is sealed with root key {root_key}, which is not there")]
    Missing {
        /// What was to be opened.
        variable: VariableKey,
        /// With what.
        root_key: KeyId,
    },
    /// It is not what was sealed.
    #[error("{0} cannot be opened: something else has changed it")]
    Spoilt(String),
    /// Nobody was there to do it any more.
    #[error("this server stops")]
    Stopped,
}

impl KeyringError {
    /// What it means to who asked.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Locked { .. } => Kind::Denied,
            Self::OtherKey { .. } | Self::Missing { .. } | Self::Spoilt(_) => Kind::Internal,
            Self::Stopped => Kind::Unavailable,
        }
    }
}

/// Makes root keys, seals and opens with them. Clones are the same one.
#[derive(Debug, Clone)]
pub struct Keyring {
    /// Changes once at most, before there is anything that it sealed.
    master: watch::Sender<KeyEncryptionKey>,
    pub(super) rsa: RsaKeys,
}

impl Keyring {
    /// A keyring whose root keys are sealed with `master`.
    pub fn new(master: KeyEncryptionKey) -> Self {
        Self { master: watch::Sender::new(master), rsa: RsaKeys::default() }
    }

    pub(super) fn master(&self) -> KeyEncryptionKey {
        self.master.borrow().clone()
    }

    /// Changes when another key is [adopted](Self::adopt).
    pub fn follow(&self) -> watch::Receiver<KeyEncryptionKey> {
        self.master.subscribe()
    }

    /// What another server of the same cluster needs to open what is sealed here. Nobody else may see it.
    pub fn share(&self) -> String {
        self.master().text()
    }

    /// The secret that opens everything, on every server of the cluster. Each `salt` gives another.
    pub fn management_token(&self, salt: &str) -> Secret {
        self.master().management_token(salt)
    }

    /// Takes what another server shared in place of the own key, and keeps it in `directory`.
    pub fn adopt(&self, directory: &Path, shared: &str) -> Result<(), FileError> {
        let master = KeyEncryptionKey::replace(directory, shared)?;
        self.master.send_replace(master);
        Ok(())
    }

    /// A new root key.
    pub fn make(&self, now: Timestamp) -> RootKey {
        let id = KeyId::from(stead_sys::ids::uuid());
        let sealed = self.seal_root_key(&id, &Key(random()));
        RootKey { id, create_time: now, sealed, ..RootKey::default() }
    }

    pub(super) fn seal_root_key(&self, id: &KeyId, key: &Key) -> Sealed {
        let master = self.master();
        let data = master.key.seal(random(), &root_key_name(id), key.0.to_vec());
        Sealed { key_id: master.id, data: data.into() }
    }

    /// Seals what the variable `key` holds.
    pub fn seal(
        &self,
        root_key: &RootKey,
        key: &VariableKey,
        items: &Items,
    ) -> Result<Sealed, KeyringError> {
        // Texts under texts always have a text.
        let bytes = serde_json::to_vec(items).unwrap_or_default();
        let data = self.root_key(root_key)?.seal(random(), &variable_name(key), bytes);
        Ok(Sealed { key_id: root_key.id.clone(), data: data.into() })
    }

    /// Opens what the variable `key` holds.
    pub fn open(
        &self,
        root_key: &RootKey,
        key: &VariableKey,
        sealed: &Sealed,
    ) -> Result<Items, KeyringError> {
        let opened = self.root_key(root_key)?.open(&variable_name(key), &sealed.data);
        opened
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .ok_or_else(|| KeyringError::Spoilt(format!("variable `{key}`")))
    }

    pub(super) fn root_key(&self, root_key: &RootKey) -> Result<Key, KeyringError> {
        let (id, sealed, master) = (&root_key.id, &root_key.sealed, self.master());
        if sealed.key_id != master.id {
            return Err(KeyringError::OtherKey {
                root_key: id.clone(),
                sealed_with: sealed.key_id.clone(),
                own: master.id,
            });
        }
        let opened = master.key.open(&root_key_name(id), &sealed.data);
        opened
            .and_then(|bytes| bytes.try_into().ok())
            .map(Key)
            .ok_or_else(|| KeyringError::Spoilt(format!("root key {id}")))
    }
}

fn root_key_name(id: &KeyId) -> String {
    format!("root key {id}")
}

fn variable_name(key: &VariableKey) -> String {
    format!("variable {key}")
}

/// Bytes that nobody can guess.
pub(super) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel has random bytes once it has started");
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
        fn items_come_back_as_they_were(items in proptest::collection::btree_map(".*", ".*", 0..5)) {
            let (keyring, items) = (keyring(), Items(items));
            let root_key = keyring.make(Timestamp(1));
            let (here, there) = (VariableKey::new("default", "a"), VariableKey::new("default", "b"));
            let sealed = keyring.seal(&root_key, &here, &items).unwrap();
            prop_assert_eq!(keyring.open(&root_key, &here, &sealed), Ok(items));
            let spoilt = KeyringError::Spoilt("variable `default/b`".to_owned());
            prop_assert_eq!(keyring.open(&root_key, &there, &sealed), Err(spoilt));
        }
    }

    #[test]
    fn servers_that_share_a_key_open_what_the_others_sealed() {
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
    fn without_its_key_a_root_key_stays_sealed_and_is_named() {
        let key = VariableKey::new("default", "a");
        let root_key = keyring().make(Timestamp(1));
        let error = keyring().seal(&root_key, &key, &Items::default()).unwrap_err().to_string();
        assert!(error.contains(root_key.id.as_str()) && error.contains("rotate -now"), "{error}");
    }
}
