//! The secret ID in a session cookie, and the keys that are derived from it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use stead_model::acl::Secret;

use crate::error::{Result, UiError};

/// 256 random bits. Only the browser stores them.
#[derive(Clone)]
pub(super) struct SessionId([u8; 32]);

stead_sys::redacted_debug!(SessionId = "SessionId");

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_| UiError::internal("Failed to generate random bytes."))
}

impl SessionId {
    pub(super) fn random() -> Result<Self> {
        random().map(Self)
    }

    pub(super) fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0)
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        URL_SAFE_NO_PAD.decode(text).ok()?.try_into().ok().map(Self)
    }

    fn derive(&self, purpose: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), purpose.as_bytes())
    }

    /// Returns a value that does not reveal the ID or the value for any other purpose.
    pub(super) fn derive_text(&self, purpose: &str) -> String {
        URL_SAFE_NO_PAD.encode(self.derive(&format!("text {purpose}")))
    }

    fn key(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&CHACHA20_POLY1305, self.derive("key").as_ref()).ok().map(LessSafeKey::new)
    }

    /// Encrypts a token. The result is the nonce and the ciphertext, in Base64.
    pub(super) fn encrypt(&self, token: &Secret) -> Result<String> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut data = token.reveal().as_bytes().to_vec();
        let sealed = self.key().and_then(|key| {
            key.seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut data,
            )
            .ok()
        });
        sealed.ok_or_else(|| UiError::internal("Failed to encrypt the session."))?;
        Ok(URL_SAFE_NO_PAD.encode([nonce.as_slice(), &data].concat()))
    }

    pub(super) fn decrypt(&self, text: &str) -> Option<Secret> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, data) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let token = self.key()?.open_in_place(nonce, Aad::empty(), data).ok()?;
        Some(std::str::from_utf8(token).ok()?.to_owned().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_id_decrypts_a_token() {
        let (id, token) = (SessionId::random().unwrap(), Secret::from("secret".to_owned()));
        let encrypted = id.encrypt(&token).unwrap();
        assert_eq!(SessionId::decode(&id.encode()).unwrap().decrypt(&encrypted), Some(token));
        assert_eq!(SessionId::random().unwrap().decrypt(&encrypted), None);
        assert_eq!(id.decrypt(&encrypted[..8]), None);
    }
}
