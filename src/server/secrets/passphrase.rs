//! ◇ The key-encryption key under a passphrase: how variables are opened on other hardware.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::pbkdf2;
use stead_model::acl::AclToken;
use stead_model::snapshot::UnderPassphrase;
use stead_model::{Node, RootKey, SealedKeyring};

use super::cipher::{KEY_LEN, Key};
use super::kek::{KeyEncryptionKey, read};
use super::keyring::{Keyring, KeyringError, random};

/// How often a passphrase is hashed: about a tenth of a second, for whoever guesses too.
const ITERATIONS: u32 = 600_000;
/// Whoever made a file must not be able to keep a server busy with it.
const MOST_ITERATIONS: u32 = 10_000_000;

/// What a secret begins with that is sealed.
const HIDDEN: &str = "sealed:";

/// What the key is called where it is sealed.
const NAME: &str = "key-encryption key";

impl Keyring {
    /// What a snapshot says of the key that its root keys are sealed with; with a passphrase also the key, sealed.
    pub fn sealed(&self, passphrase: Option<&str>) -> SealedKeyring {
        let master = self.master();
        let under_passphrase = passphrase.map(|passphrase| {
            let salt: [u8; 16] = random();
            let key = stretched(passphrase, &salt, ITERATIONS);
            let data = key.seal(random(), NAME, master.key.0.to_vec());
            UnderPassphrase { salt: STANDARD.encode(salt), iterations: ITERATIONS, data }
        });
        SealedKeyring { key_id: master.id, under_passphrase }
    }

    /// The key that a snapshot's root keys are sealed with: this server's own, or the one that `told` is or opens.
    pub fn unlock(
        &self,
        sealed: &SealedKeyring,
        told: Option<&str>,
    ) -> Result<KeyEncryptionKey, KeyringError> {
        let is_that = |key: &KeyEncryptionKey| key.id == sealed.key_id;
        let own = Some(self.master()).filter(is_that);
        let locked = |reason| KeyringError::Locked { key: sealed.key_id.clone(), reason };
        let Some(told) = told else { return own.ok_or_else(|| locked("this server has another")) };
        if let Some(key) = read(told).filter(is_that) {
            return Ok(key);
        }
        // A wrong passphrase is refused also where none is needed: whoever tries one wants to know.
        let Some(under) = &sealed.under_passphrase else {
            if let Some(own) = own {
                return Ok(own);
            }
            return Err(locked(
                "it was saved without a passphrase, and what was given is not that key",
            ));
        };
        opened(under, told).filter(is_that).ok_or_else(|| locked("the passphrase is another"))
    }

    /// The same root key, sealed with this server's own key instead of `with`.
    pub fn take_over(
        &self,
        root_key: &RootKey,
        with: &KeyEncryptionKey,
    ) -> Result<RootKey, KeyringError> {
        let key = Self::new(with.clone()).root_key(root_key)?;
        Ok(RootKey { sealed: self.seal_root_key(&root_key.id, &key), ..root_key.clone() })
    }

    /// A row for a snapshot: whoever finds the file must not be able to use its secret.
    pub fn hide<T: Credential>(&self, row: &T) -> T {
        let sealed =
            self.master().key.seal(random(), &row.name(), row.secret().as_bytes().to_vec());
        row.with_secret(format!("{HIDDEN}{sealed}"))
    }
}

/// The same row with its secret. Those of older snapshots have it.
pub fn reveal<T: Credential>(row: &T, with: &KeyEncryptionKey) -> Result<T, KeyringError> {
    let Some(sealed) = row.secret().strip_prefix(HIDDEN) else { return Ok(row.clone()) };
    let secret = with.key.open(&row.name(), sealed).and_then(|bytes| String::from_utf8(bytes).ok());
    secret.map(|secret| row.with_secret(secret)).ok_or_else(|| KeyringError::Spoilt(row.name()))
}

/// A row with a secret by which somebody proves who it is.
pub trait Credential: Clone {
    /// What the secret is sealed as: it opens in no other row.
    fn name(&self) -> String;
    /// The secret, sealed or not.
    fn secret(&self) -> &str;
    /// The same row with another.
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

fn opened(under: &UnderPassphrase, passphrase: &str) -> Option<KeyEncryptionKey> {
    let salt = STANDARD.decode(&under.salt).ok()?;
    let iterations = under.iterations.min(MOST_ITERATIONS);
    let bytes = stretched(passphrase, &salt, iterations).open(NAME, &under.data)?;
    read(&STANDARD.encode(bytes))
}

fn stretched(passphrase: &str, salt: &[u8], iterations: u32) -> Key {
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
    fn another_server_opens_it_with_the_passphrase_or_the_key_and_nothing_else() {
        let keyring = || Keyring::new(KeyEncryptionKey::in_memory());
        let (saved, here, name) = (keyring(), keyring(), VariableKey::new("default", "a"));
        let items = Items([("k".to_owned(), "v".to_owned())].into());
        let root_key = saved.make(Timestamp(1));
        let variable = saved.seal(&root_key, &name, &items).unwrap();
        let sealed = saved.sealed(Some("a long walk"));
        assert!(!serde_json::to_string(&sealed).unwrap().contains(&saved.share()));
        assert!(saved.unlock(&sealed, None).is_ok(), "its own needs no word");
        assert!(saved.unlock(&sealed, Some("a long talk")).is_err(), "and takes no wrong one");
        let token = AclToken { secret_id: "s3cret".to_owned().into(), ..AclToken::default() };
        let hidden = saved.hide(&token);
        assert!(!hidden.secret_id.reveal().contains("s3cret"));
        let key = here.unlock(&sealed, Some("a long walk")).unwrap();
        assert_eq!(reveal(&hidden, &key).unwrap(), token);
        assert_eq!(reveal(&token, &key).unwrap(), token, "as older snapshots have it");
        assert!(reveal(&hidden, &here.master()).is_err());
        for told in ["a long walk", &saved.share()] {
            let key = here.unlock(&sealed, Some(told)).unwrap();
            let taken = here.take_over(&root_key, &key).unwrap();
            assert_eq!(here.open(&taken, &name, &variable).unwrap(), items);
        }
        for (sealed, told, said) in [
            (&sealed, None, "this server has another"),
            (&sealed, Some("a long talk"), "the passphrase is another"),
            (&saved.sealed(None), Some("a long walk"), "without a passphrase"),
        ] {
            let error = here.unlock(sealed, told).unwrap_err().to_string();
            assert!(error.contains(said) && error.contains("-passphrase-file"), "{error}");
        }
    }
}
