//! Verification of JWTs. Keys come only from the auth method, never from a token's header.

pub(crate) mod claims;
mod crypto;
mod keys;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Header, Validation};
pub(crate) use keys::{KeySet, MAX_KEYS};
use stead_sys::text::excerpt;

use crate::Claims;

const MAX_JWT_BYTES: usize = 64 << 10;

/// Parses `SigningAlgs`. The default is RS256.
pub(crate) fn algorithms(names: &[String]) -> Result<Vec<Algorithm>, String> {
    if names.is_empty() {
        return Ok(vec![Algorithm::RS256]);
    }
    let parse = |name: &String| {
        let algorithm = name.parse::<Algorithm>().ok();
        algorithm.filter(|algorithm| crypto::is_supported(*algorithm)).ok_or_else(|| {
            format!(
                "unsupported signing algorithm \"{}\": expected one of RS256, RS384, RS512, \
                 PS256, PS384, PS512, ES256, ES384, EdDSA",
                excerpt(name)
            )
        })
    };
    names.iter().map(parse).collect()
}

/// A JWT with an accepted algorithm, whose signature has not been verified.
pub(crate) struct Unverified<'a> {
    text: &'a str,
    header: Header,
}

impl<'a> Unverified<'a> {
    /// Parses the header of `text`. `signing_algs` is the method's `SigningAlgs`.
    pub(crate) fn parse(text: &'a str, signing_algs: &[String]) -> Result<Self, String> {
        if text.len() > MAX_JWT_BYTES {
            return Err(format!("the token is longer than {MAX_JWT_BYTES} bytes"));
        }
        if text.split('.').count() != 3 {
            return Err("the token is not a JWT: expected three parts".to_owned());
        }
        let header = jsonwebtoken::decode_header(text)
            .map_err(|_| "the token's header is invalid, or has an unsupported algorithm (alg)")?;
        if !algorithms(signing_algs)?.contains(&header.alg) {
            return Err(format!(
                "invalid algorithm (alg) header parameter: {:?} is not in the auth method's \
                 SigningAlgs",
                header.alg
            ));
        }
        Ok(Self { text, header })
    }

    /// Returns the claims, which are not checked, or `None` if no key verifies the signature.
    pub(crate) fn verify(&self, keys: &KeySet) -> Result<Option<Claims>, String> {
        crypto::install();
        // `claims` checks these, because Nomad's leeways have other meanings.
        let mut validation = Validation::new(self.header.alg);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        for key in keys.candidates(&self.header) {
            match jsonwebtoken::decode::<Claims>(self.text, key, &validation) {
                Ok(token) => return Ok(Some(token.claims)),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(_) => return Err("the token is not a valid JWT".to_owned()),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests;
