//! Signs and verifies workload identity tokens, and publishes the public keys.
//!
//! Each root key has two signing keys. The Ed25519 key is derived from it. The RSA key is generated
//! by the `rsa` crate and encrypted with the root key, and the caller stores it. Signing uses `ring`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use getrandom::SysRng;
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::SystemRandom;
use ring::rsa::{KeyPair as RsaKeyPair, PublicKeyComponents};
use ring::signature::{
    ED25519, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_SHA256,
    UnparsedPublicKey,
};
use rsa::PrivateKey;
use rsa::pkcs1::EncodeRsaPrivateKey as _;
use serde_json::{Value, json};
use stead_model::jwt::{self, Algorithm, Claims, Token};
use stead_model::{KeyId, RootKey};

use super::cipher::expand;
use super::keyring::{Keyring, KeyringError, has_generated_rsa_key, random};
use super::legacy_rsa;

/// Modulus size of generated keys, as in Nomad.
const RSA_BITS: usize = 2048;

/// Cache of derived RSA key pairs by root key.
#[derive(Clone, Default)]
pub(super) struct LegacyRsaKeys {
    /// The lock is held during derivation, so that each key is derived only once.
    pairs: Arc<Mutex<BTreeMap<KeyId, Arc<RsaKeyPair>>>>,
}

stead_sys::redacted_debug!(LegacyRsaKeys = "LegacyRsaKeys");

impl LegacyRsaKeys {
    fn get(&self, id: &KeyId, secret: &Prk) -> Result<Arc<RsaKeyPair>, KeyringError> {
        let mut pairs = self.pairs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pair) = pairs.get(id) {
            return Ok(Arc::clone(pair));
        }
        let pair = load(id, &to_der(id, legacy_rsa::derive(secret))?)?;
        pairs.insert(id.clone(), Arc::clone(&pair));
        Ok(pair)
    }
}

/// One of a root key's two signing keys.
pub(crate) struct Signer {
    root_key: KeyId,
    pair: KeyPair,
}

enum KeyPair {
    Ed25519(Ed25519KeyPair),
    Rsa(Arc<RsaKeyPair>),
}

impl Signer {
    fn algorithm(&self) -> Algorithm {
        match self.pair {
            KeyPair::Ed25519(_) => Algorithm::Ed25519,
            KeyPair::Rsa(_) => Algorithm::Rsa,
        }
    }

    /// Returns the token for `claims`.
    pub(crate) fn sign(&self, claims: &Claims) -> String {
        let message = jwt::message(self.algorithm(), &self.root_key, claims);
        match &self.pair {
            KeyPair::Ed25519(pair) => jwt::signed(&message, pair.sign(message.as_bytes()).as_ref()),
            KeyPair::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                let rng = SystemRandom::new();
                pair.sign(&RSA_PKCS1_SHA256, &rng, message.as_bytes(), &mut signature)
                    .expect("the key is valid and the buffer has the modulus length");
                jwt::signed(&message, &signature)
            }
        }
    }

    /// Whether `token` was signed with this key.
    pub(crate) fn verify(&self, token: &Token) -> bool {
        let (message, signature) = (token.message.as_bytes(), token.signature.as_slice());
        let verified = match &self.pair {
            KeyPair::Ed25519(pair) => {
                UnparsedPublicKey::new(&ED25519, pair.public_key()).verify(message, signature)
            }
            KeyPair::Rsa(pair) => {
                public(pair).verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
        };
        verified.is_ok()
    }

    /// Returns the public key as a JSON Web Key (RFC 7517, RFC 8037).
    pub(crate) fn jwk(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let algorithm = self.algorithm();
        let kid = algorithm.key_id(&self.root_key);
        match &self.pair {
            KeyPair::Ed25519(pair) => json!({
                "use": "sig", "kty": "OKP", "kid": kid, "alg": algorithm,
                "crv": "Ed25519", "x": text(pair.public_key().as_ref()),
            }),
            KeyPair::Rsa(pair) => {
                let PublicKeyComponents { n, e } = public(pair);
                json!({
                    "use": "sig", "kty": "RSA", "kid": kid, "alg": algorithm,
                    "n": text(&n), "e": text(&e),
                })
            }
        }
    }
}

impl Keyring {
    /// Signs `claims`. Without access to the state, RSA works only for root keys from
    /// [`Self::make`].
    pub fn sign(
        &self,
        root_key: &RootKey,
        algorithm: Algorithm,
        claims: &Claims,
    ) -> Result<String, KeyringError> {
        Ok(self.signer(root_key, None, algorithm)?.sign(claims))
    }

    /// Verifies that `token` was signed with `root_key`. Limited like [`Self::sign`].
    pub fn has_signed(&self, root_key: &RootKey, token: &Token) -> Result<bool, KeyringError> {
        Ok(self.signer(root_key, None, token.algorithm)?.verify(token))
    }

    /// Returns the public keys of `root_key` as JSON Web Keys. Limited like [`Self::sign`].
    pub fn public_keys(&self, root_key: &RootKey) -> Result<[Value; 2], KeyringError> {
        let jwk = |algorithm| self.signer(root_key, None, algorithm).map(|signer| signer.jwk());
        Ok([jwk(Algorithm::Rsa)?, jwk(Algorithm::Ed25519)?])
    }

    /// Generates an RSA key and returns it encrypted with `root_key`. Blocks for a few hundred
    /// milliseconds.
    pub(crate) fn generate_rsa_key(&self, root_key: &RootKey) -> Result<String, KeyringError> {
        let key = self.root_key(root_key)?;
        let der = to_der(&root_key.id, PrivateKey::new(&mut SysRng, RSA_BITS))?;
        Ok(key.encrypt(random(), &rsa_key_aad(&root_key.id), der))
    }

    /// Loads a signing key. `stored_rsa_key` is the result of [`Self::generate_rsa_key`], if there
    /// is one. The first use of a derived RSA key blocks as long as generating one does.
    pub(crate) fn signer(
        &self,
        root_key: &RootKey,
        stored_rsa_key: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<Signer, KeyringError> {
        let (id, key) = (&root_key.id, self.root_key(root_key)?);
        let secret = Salt::new(HKDF_SHA256, b"stead workload identity").extract(&key.0);
        let pair = match algorithm {
            Algorithm::Ed25519 => {
                let seed: [u8; 32] = expand(&secret, &[b"ed25519"]);
                let pair = Ed25519KeyPair::from_seed_unchecked(&seed);
                KeyPair::Ed25519(pair.expect("any 32 bytes are a valid seed"))
            }
            Algorithm::Rsa if has_generated_rsa_key(id) => {
                let stored = stored_rsa_key.ok_or_else(|| rsa_error(id, &"not generated yet"))?;
                let corrupt = || KeyringError::Spoilt(format!("the RSA key of root key {id}"));
                KeyPair::Rsa(load(id, &key.decrypt(&rsa_key_aad(id), stored).ok_or_else(corrupt)?)?)
            }
            Algorithm::Rsa => KeyPair::Rsa(self.legacy_rsa.get(id, &secret)?),
        };
        Ok(Signer { root_key: id.clone(), pair })
    }
}

fn rsa_key_aad(id: &KeyId) -> String {
    format!("rsa key {id}")
}

fn rsa_error(id: &KeyId, cause: &dyn fmt::Display) -> KeyringError {
    KeyringError::Rsa { root_key: id.clone(), cause: cause.to_string() }
}

/// Encodes a key as PKCS #1, the format in which it is stored and handed to `ring`.
fn to_der(id: &KeyId, key: rsa::Result<PrivateKey>) -> Result<Vec<u8>, KeyringError> {
    let der = key.map_err(|error| rsa_error(id, &error))?.to_pkcs1_der();
    Ok(der.map_err(|error| rsa_error(id, &error))?.as_bytes().to_vec())
}

fn load(id: &KeyId, der: &[u8]) -> Result<Arc<RsaKeyPair>, KeyringError> {
    RsaKeyPair::from_der(der).map(Arc::new).map_err(|error| rsa_error(id, &error))
}

fn public(pair: &RsaKeyPair) -> PublicKeyComponents<Vec<u8>> {
    PublicKeyComponents::from(pair.public())
}

#[cfg(test)]
mod tests {
    use stead_model::Timestamp;

    use super::*;
    use crate::secrets::KeyEncryptionKey;
    use crate::secrets::kek::parse_kek;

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
    fn generated_rsa_key_is_random_and_bound_to_its_root_key() {
        let kek = KeyEncryptionKey::in_memory();
        let (keyring, peer) = (Keyring::new(kek.clone()), Keyring::new(kek));
        let [own, other] = [1, 2].map(|time| keyring.generate_root_key(Timestamp(time)));
        let [stored, regenerated] = [(); 2].map(|()| keyring.generate_rsa_key(&own).unwrap());
        let text = keyring.signer(&own, Some(&stored), Algorithm::Rsa).unwrap().sign(&claims());
        let token = Token::read(&text).unwrap();
        let verify = |root_key: &RootKey, stored: Option<&str>| {
            peer.signer(root_key, stored, Algorithm::Rsa).map(|signer| signer.verify(&token))
        };
        assert_eq!(verify(&own, Some(&stored)), Ok(true));
        assert_eq!(verify(&own, Some(&regenerated)), Ok(false));
        assert!(matches!(verify(&other, Some(&stored)), Err(KeyringError::Spoilt(_))));
        assert!(matches!(verify(&own, None), Err(KeyringError::Rsa { .. })), "nothing is derived");
    }

    /// The key file, root key row and JWKS come from a throwaway stead 0.1.0 server.
    #[test]
    fn root_key_from_0_1_0_keeps_its_public_keys() {
        let kek = parse_kek("+9zkVFbA+2bAn/vObjqsTVoqU7ARdwutswfyVR+91zw=").unwrap();
        let root_key = serde_json::from_value(json!({
            "KeyID": "6b6149e4-c279-40b2-b452-0989c9c8c7f3",
            "Sealed": {
                "KeyID": "495c859f70fb86b4",
                "Data": "kk5PMpMwfyqADWUW9gXCvkBG7YCgaAtr2Sf16vFT6YPsxstb/dU4Sc3Jxs/v+Sih1XGx2PW+VPEAGXMg",
            },
        }));
        let [rsa, ed25519] = Keyring::new(kek).public_keys(&root_key.unwrap()).unwrap();
        let modulus = "\
            1890zMZmi6yT8htG3tqh9sDBD5FqnA5AxBar3lCUCsJlzdC6gCV1bc1S7IZYc32k2duSvtFFOM3_l8mnaxroWV\
            0SYuM_CRoQz_BXUIlHypyRSaoCPBMjkEQU4Miy16YZQyc6MCWQ0_ScMbtaDPK_e8Gp8Rlng9ankV577I7Bn4fQ\
            zpeBB6ODQUs8eRNYkIV0t9LrBwS7KPxq5Go3AlDjuGIr8wHYhdHgTGDQSAZmOfLFE5sXUmEPlhFCiAFS79Koeo\
            eCeS3EV6oLDbRvEy0nbcKLxYvGBR3QjCYlTMc_7UVNa5rGiMkFP1HqJfGY4JgmH8YM64U3iIMsUIe3j0zejw";
        assert_eq!((&rsa["n"], &rsa["e"]), (&json!(modulus), &json!("AQAB")));
        assert_eq!(ed25519["x"], "3FGU2Uyz9IgOPHl5flpHSsdRyJJMsbjXXOzh7zmzKP8");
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
