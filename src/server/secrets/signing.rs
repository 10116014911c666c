//! Signs and verifies workload identity tokens, and publishes the public keys. Each root key has an
//! Ed25519 and an RSA signing key.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;
use ring::rsa::{KeyPair as RsaKeyPair, PublicKeyComponents};
use ring::signature::{
    ED25519, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256,
    UnparsedPublicKey,
};
use serde_json::{Value, json};
use stead_model::jwt::{self, Algorithm, Claims, Token};
use stead_model::{KeyId, RootKey};

use super::keyring::{Keyring, KeyringError};
use super::rsa::{self, expand};

/// Cache of RSA key pairs by root key.
#[derive(Clone, Default)]
pub(super) struct RsaKeys {
    /// The lock is held during derivation, so that each key is derived only once.
    made: Arc<Mutex<BTreeMap<KeyId, Arc<RsaKeyPair>>>>,
}

impl fmt::Debug for RsaKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RsaKeys")
    }
}

enum Signer {
    Ed25519(Ed25519KeyPair),
    Rsa(Arc<RsaKeyPair>),
}

impl Keyring {
    /// Signs `claims`. The first RSA signature with a root key takes about 100 ms.
    pub fn sign(
        &self,
        root_key: &RootKey,
        algorithm: Algorithm,
        claims: &Claims,
    ) -> Result<String, KeyringError> {
        let message = jwt::message(algorithm, &root_key.id, claims);
        Ok(match self.signer(root_key, algorithm)? {
            Signer::Ed25519(pair) => jwt::signed(&message, pair.sign(message.as_bytes()).as_ref()),
            Signer::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(
                    &RSA_PKCS1_SHA256,
                    &SystemRandom::new(),
                    message.as_bytes(),
                    &mut signature,
                )
                .expect("the key is valid and the buffer has the modulus length");
                jwt::signed(&message, &signature)
            }
        })
    }

    /// Verifies that `token` was signed with `root_key`.
    pub fn has_signed(&self, root_key: &RootKey, token: &Token) -> Result<bool, KeyringError> {
        let (message, signature) = (token.message.as_bytes(), token.signature.as_slice());
        let checked = match self.signer(root_key, token.algorithm)? {
            Signer::Ed25519(pair) => {
                UnparsedPublicKey::new(&ED25519, pair.public_key()).verify(message, signature)
            }
            Signer::Rsa(pair) => {
                public(&pair).verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
        };
        Ok(checked.is_ok())
    }

    /// Returns the public keys of `root_key` as JSON Web Keys (RFC 7517, RFC 8037).
    pub fn public_keys(&self, root_key: &RootKey) -> Result<[Value; 2], KeyringError> {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let jwk = |algorithm: Algorithm| -> Result<Value, KeyringError> {
            let kid = algorithm.key_id(&root_key.id);
            Ok(match self.signer(root_key, algorithm)? {
                Signer::Ed25519(pair) => json!({
                    "use": "sig", "kty": "OKP", "kid": kid, "alg": algorithm,
                    "crv": "Ed25519", "x": text(pair.public_key().as_ref()),
                }),
                Signer::Rsa(pair) => {
                    let PublicKeyComponents { n, e } = public(&pair);
                    json!({
                        "use": "sig", "kty": "RSA", "kid": kid, "alg": algorithm,
                        "n": text(&n), "e": text(&e),
                    })
                }
            })
        };
        Ok([jwk(Algorithm::Rsa)?, jwk(Algorithm::Ed25519)?])
    }

    fn signer(&self, root_key: &RootKey, algorithm: Algorithm) -> Result<Signer, KeyringError> {
        let secret = self.root_key(root_key)?;
        let secret = Salt::new(HKDF_SHA256, b"stead workload identity").extract(&secret.0);
        Ok(match algorithm {
            Algorithm::Ed25519 => {
                let seed: [u8; 32] = expand(&secret, &[b"ed25519"]);
                let pair = Ed25519KeyPair::from_seed_unchecked(&seed);
                Signer::Ed25519(pair.expect("any 32 bytes are a valid seed"))
            }
            Algorithm::Rsa => {
                let mut made = self.rsa.made.lock().unwrap_or_else(PoisonError::into_inner);
                let pair = made.entry(root_key.id.clone());
                Signer::Rsa(Arc::clone(pair.or_insert_with(|| Arc::new(rsa::key_pair(&secret)))))
            }
        })
    }
}

fn public(pair: &RsaKeyPair) -> PublicKeyComponents<Vec<u8>> {
    PublicKeyComponents::from(pair.public())
}

#[cfg(test)]
mod tests {
    use stead_model::Timestamp;

    use super::*;
    use crate::secrets::KeyEncryptionKey;

    fn claims() -> Claims {
        Claims {
            aud: vec!["vault.example".to_owned()],
            exp: Some(2_000),
            nomad_task: "web".to_owned(),
            ..Claims::default()
        }
    }

    #[test]
    fn token_verifies_only_with_its_own_key() {
        let keyring = Keyring::new(KeyEncryptionKey::in_memory());
        let (own, other) = (keyring.make(Timestamp(1)), keyring.make(Timestamp(1)));
        let [rsa, ed25519] = keyring.public_keys(&own).unwrap();
        for (algorithm, public) in [(Algorithm::Rsa, rsa), (Algorithm::Ed25519, ed25519)] {
            let text = keyring.sign(&own, algorithm, &claims()).unwrap();
            let token = Token::read(&text).unwrap();
            assert_eq!((&token.claims, &token.root_key), (&claims(), &own.id));
            assert_eq!(public["kid"], algorithm.key_id(&own.id));
            assert!(keyring.has_signed(&own, &token).unwrap());
            assert!(!keyring.has_signed(&own, &Token { message: "a.b".into(), ..token }).unwrap());
        }
        let token = Token::read(&keyring.sign(&own, Algorithm::Ed25519, &claims()).unwrap());
        assert!(!keyring.has_signed(&other, &token.unwrap()).unwrap());
    }

    #[test]
    fn token_is_valid_for_its_audience_until_expiry() {
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        assert!(claims().is_for("vault.example", at(1_999)));
        assert!(!claims().is_for("vault.example", at(2_000)));
        assert!(!claims().is_for("nomadproject.io", at(1)));
        for text in ["", "a.b.c", "e30.e30.e30", "..", "ä.ö.ü"] {
            assert!(Token::read(text).is_none(), "{text}");
        }
    }
}
