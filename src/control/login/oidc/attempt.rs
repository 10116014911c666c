//! The `state`, nonce and PKCE verifier of a login attempt. Nothing is stored, so any server can
//! complete an attempt, also after a restart, and no number of attempts can displace another.
//!
//! ```text
//! state    = expiry . random ID . HMAC(expiry, random ID, method, redirect URI, client nonce)
//! nonce    = HMAC("nonce", state)
//! verifier = HMAC("verifier", state)
//! ```
//!
//! The client nonce is in no URL, so a leaked callback URL is not enough to log in. The provider
//! accepts each code only once.
//!
//! Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_model::acl::Secret;
use stead_model::acl::login::AuthMethod;
use stead_model::{Nanos, Timestamp};

use crate::request::OidcRequest;

/// Time that a user has to log in at the provider.
const ATTEMPT_TTL: Nanos = Nanos::from_secs(600);

/// The key that authenticates login attempts. All servers of a cluster must use the same one.
#[derive(Debug)]
pub struct FlowKey(hmac::Key);

impl FlowKey {
    /// Creates the key from secret bytes.
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    fn tag(&self, fields: &Value) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.0, fields.to_string().as_bytes()))
    }
}

/// The parameters of one login attempt.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) state: String,
    pub(super) nonce: String,
    pub(super) verifier: Secret,
}

impl Attempt {
    /// Starts an attempt. `id` is random and contains no dot.
    pub(super) fn start(
        key: &FlowKey,
        method: &AuthMethod,
        request: &OidcRequest,
        id: &str,
        now: Timestamp,
    ) -> Self {
        Self::derive(key, method, request, &format!("{}.{id}", now.plus(ATTEMPT_TTL).0))
    }

    /// Returns the attempt that `request` completes. Fails if the attempt has expired, or was started
    /// with another client nonce, redirect URI or version of the method.
    pub(super) fn resume(
        key: &FlowKey,
        method: &AuthMethod,
        request: &OidcRequest,
        now: Timestamp,
    ) -> Result<Self, &'static str> {
        let (head, _) = request.state.rsplit_once('.').unwrap_or_default();
        let attempt = Self::derive(key, method, request, head);
        if !Secret::from(attempt.state.clone()).is(&request.state) {
            return Err("the state does not match the auth method, client nonce and redirect URI");
        }
        let expiry = head.split('.').next().and_then(|nanos| nanos.parse::<i64>().ok());
        if expiry.is_none_or(|expiry| expiry < now.0) {
            return Err("the login attempt has expired");
        }
        Ok(attempt)
    }

    fn derive(key: &FlowKey, method: &AuthMethod, request: &OidcRequest, head: &str) -> Self {
        let bound = json!(["state", head, method.hash, request.redirect_uri, request.client_nonce]);
        let state = format!("{head}.{}", key.tag(&bound));
        Self {
            nonce: key.tag(&json!(["nonce", state])),
            verifier: key.tag(&json!(["verifier", state])).into(),
            state,
        }
    }

    /// Returns the PKCE challenge for the method S256.
    pub(super) fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(Sha256::digest(self.verifier.reveal()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the inputs of an attempt from a key, a method's hash, a nonce and a redirect URI.
    fn inputs([key, hash, nonce, uri]: [String; 4]) -> (FlowKey, AuthMethod, OidcRequest) {
        let request =
            OidcRequest { client_nonce: nonce.into(), redirect_uri: uri, ..OidcRequest::default() };
        (FlowKey::new(key.as_bytes()), AuthMethod { hash, ..AuthMethod::default() }, request)
    }

    proptest! {
        #[test]
        fn attempt_resumes_only_in_time_and_with_the_same_inputs(
            fields in prop::array::uniform4("[a-c.\"]{1,4}"),
            changed in 0..4_usize,
        ) {
            let (key, method, request) = inputs(fields.clone());
            let started = Attempt::start(&key, &method, &request, "id", Timestamp(0));
            let resume = |fields, now| {
                let (key, method, request) = inputs(fields);
                let request = OidcRequest { state: started.state.clone(), ..request };
                Attempt::resume(&key, &method, &request, Timestamp(now))
            };
            prop_assert_eq!(&resume(fields.clone(), ATTEMPT_TTL.0).unwrap(), &started);
            prop_assert!(resume(fields.clone(), ATTEMPT_TTL.0 + 1).is_err());
            let mut other = fields;
            other[changed].push('x');
            prop_assert!(resume(other, 1).is_err());
            let state = format!("1{}", started.state);
            let extended = OidcRequest { state, ..request };
            prop_assert!(Attempt::resume(&key, &method, &extended, Timestamp(1)).is_err());
        }
    }
}
