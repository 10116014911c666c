//! Wraps the key-encryption key with a passphrase, so that a snapshot can be restored on another
//! cluster.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::pbkdf2;
use stead_model::acl::AclToken;
use stead_model::snapshot::PassphraseWrappedKey;
use stead_model::{Node, RootKey, SealedKeyring};
use stead_sys::text::BOM;

use super::cipher::{KEY_LEN, Key};
use super::kek::{KeyEncryptionKey, parse_kek};
use super::keyring::{Keyring, KeyringError, random};

/// PBKDF2 iteration count. One attempt takes about 100 ms.
const ITERATIONS: u32 = 600_000;
/// Upper bound on a snapshot's iteration count, so that a crafted file cannot tie up the server.
const MAX_ITERATIONS: u32 = 10_000_000;

/// Prefix of an encrypted credential.
const ENCRYPTED_PREFIX: &str = "sealed:";

/// Associated data of the wrapped key.
const KEK_AAD: &str = "key-encryption key";

impl Keyring {
    /// Returns the keyring entry of a snapshot: the ID of the key-encryption key and, with a
    /// passphrase, the wrapped key.
    pub fn sealed(&self, passphrase: Option<&str>) -> SealedKeyring {
        let kek = self.kek();
        let under_passphrase = passphrase.map(|passphrase| {
            let salt: [u8; 16] = random();
            let key = derive_key(passphrase.trim_start_matches(BOM), &salt, ITERATIONS);
            let data = key.encrypt(random(), KEK_AAD, kek.key.0.to_vec());
            PassphraseWrappedKey { salt: STANDARD.encode(salt), iterations: ITERATIONS, data }
        });
        SealedKeyring { key_id: kek.id, under_passphrase }
    }

    /// Returns the key-encryption key of a snapshot. This is the server's own key, or is obtained
    /// from `secret`, which holds either a passphrase or the key itself.
    pub fn unlock(
        &self,
        sealed: &SealedKeyring,
        secret: Option<&str>,
    ) -> Result<KeyEncryptionKey, KeyringError> {
        let has_expected_id = |key: &KeyEncryptionKey| key.id == sealed.key_id;
        let own = Some(self.kek()).filter(has_expected_id);
        let locked = |reason| KeyringError::Locked { key: sealed.key_id.clone(), reason };
        let Some(secret) = secret else {
            return own.ok_or_else(|| locked("this server has a different key"));
        };
        let secret = secret.trim_start_matches(BOM);
        if let Some(key) = parse_kek(secret).filter(has_expected_id) {
            return Ok(key);
        }
        // Reject a wrong passphrase even if none is needed, because the caller may be testing it.
        let Some(wrapped) = &sealed.under_passphrase else {
            if let Some(own) = own {
                return Ok(own);
            }
            return Err(locked(
                "the snapshot was saved without a passphrase and the supplied file is not \
                 that key",
            ));
        };
        // Version 0.1.0 made the byte order mark of a passphrase file part of the passphrase.
        unwrap_kek(wrapped, secret)
            .or_else(|| unwrap_kek(wrapped, &format!("{BOM}{secret}")))
            .filter(has_expected_id)
            .ok_or_else(|| locked("the passphrase is wrong"))
    }

    /// Re-encrypts a root key from the key-encryption key `with` to this server's own.
    pub fn take_over(
        &self,
        root_key: &RootKey,
        with: &KeyEncryptionKey,
    ) -> Result<RootKey, KeyringError> {
        let key = Self::new(with.clone()).root_key(root_key)?;
        Ok(RootKey { sealed: self.encrypt_root_key(&root_key.id, &key), ..root_key.clone() })
    }

    /// Returns a copy of `row` with its secret encrypted, so that a leaked snapshot exposes no
    /// credentials.
    pub fn hide<T: Credential>(&self, row: &T) -> T {
        let sealed =
            self.kek().key.encrypt(random(), &row.name(), row.secret().as_bytes().to_vec());
        row.with_secret(format!("{ENCRYPTED_PREFIX}{sealed}"))
    }
}

/// Decrypts the secret of a snapshot row. Rows of older snapshots are in plaintext and are returned
/// unchanged.
pub fn reveal<T: Credential>(row: &T, with: &KeyEncryptionKey) -> Result<T, KeyringError> {
    let Some(sealed) = row.secret().strip_prefix(ENCRYPTED_PREFIX) else { return Ok(row.clone()) };
    let secret =
        with.key.decrypt(&row.name(), sealed).and_then(|bytes| String::from_utf8(bytes).ok());
    secret.map(|secret| row.with_secret(secret)).ok_or_else(|| KeyringError::Spoilt(row.name()))
}

/// A row that contains an authentication secret.
pub trait Credential: Clone {
    /// Associated data that binds the encrypted secret to this row.
    fn name(&self) -> String;
    /// The secret, which may be encrypted.
    fn secret(&self) -> &str;
    /// Returns a copy of the row with a different secret.
    #[must_use]
    fn with_secret(&self, secret: String) -> Self;
}

impl Credential for AclToken {
    fn name(&self) -> String {
        format!("ACL token {}", self.accessor_id)
    }

    fn secret(&self) -> &str {
        self.secret_id.reveal()
    }

    fn with_secret(&self, secret: String) -> Self {
        Self { secret_id: secret.into(), ..self.clone() }
    }
}

impl Credential for Node {
    fn name(&self) -> String {
        format!("node {}", self.id)
    }

    fn secret(&self) -> &str {
        &self.secret_id
    }

    fn with_secret(&self, secret_id: String) -> Self {
        Self { secret_id, ..self.clone() }
    }
}

fn unwrap_kek(wrapped: &PassphraseWrappedKey, passphrase: &str) -> Option<KeyEncryptionKey> {
    let salt = STANDARD.decode(&wrapped.salt).ok()?;
    let iterations = wrapped.iterations.min(MAX_ITERATIONS);
    let bytes = derive_key(passphrase, &salt, iterations).decrypt(KEK_AAD, &wrapped.data)?;
    parse_kek(&STANDARD.encode(bytes))
}

fn derive_key(passphrase: &str, salt: &[u8], iterations: u32) -> Key {
    let mut key = [0; KEY_LEN];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    let (algorithm, secret) = (pbkdf2::PBKDF2_HMAC_SHA256, passphrase.as_bytes());
    pbkdf2::derive(algorithm, iterations, salt, secret, &mut key);
    Key(key)
}

#[cfg(test)]
mod tests {
    use stead_model::{Items, Timestamp, VariableKey};

    use super::*;

    #[test]
    fn a_byte_order_mark_is_not_part_of_the_passphrase() {
        let keyring = || Keyring::new(KeyEncryptionKey::in_memory());
        let (saved, here) = (keyring(), keyring());
        assert!(here.unlock(&saved.sealed(Some("\u{feff}a walk")), Some("a walk")).is_ok());
        // As version 0.1.0 sealed it.
        let kek = saved.kek();
        let data =
            derive_key("\u{feff}a walk", b"", 1).encrypt(random(), KEK_AAD, kek.key.0.to_vec());
        let wrapped = PassphraseWrappedKey { salt: String::new(), iterations: 1, data };
        let old = SealedKeyring { key_id: kek.id, under_passphrase: Some(wrapped) };
        for secret in ["a walk", "\u{feff}a walk"] {
            assert!(here.unlock(&old, Some(secret)).is_ok(), "{secret:?}");
        }
        assert!(here.unlock(&old, Some("a talk")).is_err());
    }

    #[test]
    fn snapshot_unlocks_only_with_its_passphrase_or_kek() {
        let keyring = || Keyring::new(KeyEncryptionKey::in_memory());
        let (saved, here, name) = (keyring(), keyring(), VariableKey::new("default", "a"));
        let items = Items([("k".to_owned(), "v".to_owned())].into());
        let root_key = saved.make(Timestamp(1));
        let variable = saved.seal(&root_key, &name, &items).unwrap();
        let sealed = saved.sealed(Some("a long walk"));
        assert!(!serde_json::to_string(&sealed).unwrap().contains(&saved.share()));
        assert!(saved.unlock(&sealed, None).is_ok(), "the server's own key needs no passphrase");
        assert!(
            saved.unlock(&sealed, Some("a long talk")).is_err(),
            "a wrong passphrase is rejected"
        );
        let token = AclToken { secret_id: "s3cret".to_owned().into(), ..AclToken::default() };
        let hidden = saved.hide(&token);
        assert!(!hidden.secret_id.reveal().contains("s3cret"));
        let key = here.unlock(&sealed, Some("a long walk")).unwrap();
        assert_eq!(reveal(&hidden, &key).unwrap(), token);
        assert_eq!(reveal(&token, &key).unwrap(), token, "older snapshots hold plaintext secrets");
        assert!(reveal(&hidden, &here.kek()).is_err());
        for secret in ["a long walk", &saved.share()] {
            let key = here.unlock(&sealed, Some(secret)).unwrap();
            let rewrapped = here.take_over(&root_key, &key).unwrap();
            assert_eq!(here.open(&rewrapped, &name, &variable).unwrap(), items);
        }
        for (sealed, secret, expected) in [
            (&sealed, None, "this server has a different key"),
            (&sealed, Some("a long talk"), "the passphrase is wrong"),
            (&saved.sealed(None), Some("a long walk"), "without a passphrase"),
        ] {
            let error = here.unlock(sealed, secret).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("-passphrase-file"), "{error}");
        }
    }
}
