//! The cluster's key for logins to routes of the ingress.

use std::sync::{Arc, Mutex, PoisonError};

use stead_model::acl::Secret;
use stead_routes::login_message::{derive, signing_key};

use super::id::SessionId;
use crate::error::{Result, UiError};

/// Holds the key once the agent has read it from the servers. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub struct SiteKey(Arc<Mutex<Option<Secret>>>);

impl SiteKey {
    /// Replaces the key.
    pub fn set(&self, key: Option<Secret>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = key;
    }

    fn get(&self) -> Result<Secret> {
        let key = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        key.ok_or_else(|| {
            UiError::not_found("This agent serves no route with a login.")
                .hint("Use the web UI of a node that runs jobs.")
        })
    }

    /// Returns the key of signatures.
    pub(crate) fn signing(&self) -> Result<String> {
        Ok(signing_key(self.get()?.reveal()))
    }

    fn cipher(&self, authority: &str) -> Result<SessionId> {
        SessionId::decode(&derive(self.get()?.reveal(), &["encryption", authority]))
            .ok_or_else(|| UiError::internal("Failed to derive a key."))
    }

    /// Encrypts a token for one host.
    pub(crate) fn encrypt(&self, authority: &str, token: &Secret) -> Result<String> {
        self.cipher(authority)?.encrypt(token)
    }

    /// Returns `None` if `text` was encrypted for another host or with another key.
    pub(crate) fn decrypt(&self, authority: &str, text: &str) -> Result<Option<Secret>> {
        Ok(self.cipher(authority)?.decrypt(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_encrypted_for_one_host() {
        let (key, token) = (SiteKey::default(), Secret::from("secret".to_owned()));
        assert!(key.encrypt("a.test", &token).is_err());
        key.set(Some("key".to_owned().into()));
        let text = key.encrypt("a.test", &token).unwrap();
        assert_eq!(key.decrypt("a.test", &text), Ok(Some(token)));
        assert_eq!(key.decrypt("b.test", &text), Ok(None));
    }
}
