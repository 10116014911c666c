//! Public keys, from PEM text or a JSON Web Key Set (JWKS).
//!
//! Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{DecodingKey, Header};
use serde::Deserialize;
use serde_json::Value;

use crate::documents::{self, Jwk, Text};

/// Maximum number of keys in a set. Bounds the work that one JWT can cause.
pub(crate) const MAX_KEYS: usize = 100;

/// The keys that may have signed a JWT.
#[derive(Debug, Default)]
pub(crate) struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    public: DecodingKey,
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

impl KeySet {
    /// Parses PEM public keys or certificates.
    pub(crate) fn from_pem(pems: &[String]) -> Result<Self, String> {
        let parse = |(index, pem): (usize, &String)| {
            let bytes = pem.as_bytes();
            let public = DecodingKey::from_rsa_pem(bytes)
                .or_else(|_| DecodingKey::from_ec_pem(bytes))
                .or_else(|_| DecodingKey::from_ed_pem(bytes));
            let public = public.ok().filter(|_| !pem.contains("PRIVATE KEY")).ok_or_else(|| {
                format!(
                    "invalid JWTValidationPubKeys[{index}]: expected an RSA, ECDSA or Ed25519 \
                     public key in PEM format"
                )
            })?;
            Ok(Key { id: None, public })
        };
        pems.iter().enumerate().map(parse).collect::<Result<_, String>>().map(Self)
    }

    /// Parses a JWKS. Keys for encryption and keys of unknown types are skipped.
    pub(crate) fn from_jwks(json: &[u8]) -> Result<Self, String> {
        let Jwks { keys } = stead_sys::json::from_slice(json)
            .map_err(|_| "the response is not a JSON Web Key Set")?;
        let keys: Vec<Key> = keys.iter().filter_map(from_jwk).take(MAX_KEYS + 1).collect();
        match keys.len() {
            0 => Err("the key set has no RSA, ECDSA or Ed25519 signing key".to_owned()),
            1..=MAX_KEYS => Ok(Self(keys)),
            _ => Err(format!("the key set has more than {MAX_KEYS} keys")),
        }
    }

    /// Returns the keys that fit the algorithm and the key ID of `header`.
    pub(super) fn candidates(&self, header: &Header) -> impl Iterator<Item = &DecodingKey> {
        let fits = move |key: &&Key| {
            key.public.family() == header.alg.family()
                && (key.id.is_none() || header.kid.is_none() || key.id == header.kid)
        };
        self.0.iter().filter(fits).map(|key| &key.public)
    }
}

fn from_jwk(jwk: &Value) -> Option<Key> {
    let jwk: Jwk = documents::read(jwk);
    if jwk.purpose.0.is_some_and(|purpose| purpose != "sig") {
        return None;
    }
    // Some providers pad the base64, or start an integer with a zero byte.
    let text = |field: Text| Some(field.0?.trim_end_matches('=').to_owned());
    let integer = |field: Text| {
        let bytes = URL_SAFE_NO_PAD.decode(text(field)?).ok()?;
        Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>())
    };
    let public = match (jwk.kty.0.as_deref()?, jwk.crv.0.as_deref()) {
        ("RSA", _) => DecodingKey::from_rsa_raw_components(&integer(jwk.n)?, &integer(jwk.e)?),
        ("EC", Some("P-256" | "P-384")) => {
            DecodingKey::from_ec_components(&text(jwk.x)?, &text(jwk.y)?).ok()?
        }
        ("OKP", Some("Ed25519")) => DecodingKey::from_ed_components(&text(jwk.x)?).ok()?,
        _ => return None,
    };
    Some(Key { id: jwk.kid.0, public })
}
