//! The cluster's key for logins to routes of the ingress.

use std::sync::{Arc, Mutex, PoisonError};

use stead_model::acl::Secret;
use stead_routes::login_message::{derive, signing_key};
use stead_view::account::{SessionCall, SessionReply};

use super::id::SessionId;
use super::{Session, SessionService};
use crate::error::{Result, UiError};

/// No token contains a space.
const SESSION_PREFIX: &str = "session ";

/// Holds the key once the agent has read it from the servers. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub struct SiteKey {
    key: Arc<Mutex<Option<Secret>>>,
    sessions: Arc<Mutex<SessionService>>,
}

impl SiteKey {
    /// Replaces the key.
    pub fn set(&self, key: Option<Secret>) {
        *self.key.lock().unwrap_or_else(PoisonError::into_inner) = key;
    }

    /// Sets the service that knows whether the session behind a login has ended.
    pub fn set_sessions(&self, sessions: SessionService) {
        *self.sessions.lock().unwrap_or_else(PoisonError::into_inner) = sessions;
    }

    /// Returns the credential of a login to one host. It refers to the session, and so ends with it.
    /// A session that other agents lack passes its token instead.
    pub(crate) fn issue(&self, authority: &str, session: &Session) -> Result<String> {
        let token =
            session.token.as_ref().ok_or_else(|| UiError::invalid("You are not logged in."))?;
        let reference = Secret::from(format!("{SESSION_PREFIX}{}", session.key().reveal()));
        self.encrypt(authority, if session.is_shared { &reference } else { token })
    }

    /// Returns the token behind a credential from [`Self::issue`], unless its session has ended.
    pub(crate) async fn redeem(&self, authority: &str, text: &str) -> Result<Option<Secret>> {
        let Some(secret) = self.decrypt(authority, text)? else { return Ok(None) };
        let Some(key) = secret.reveal().strip_prefix(SESSION_PREFIX) else {
            return Ok(Some(secret));
        };
        let sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner).clone();
        sessions.call(SessionCall::Find(key.to_owned().into())).await.map(SessionReply::token)
    }

    fn get(&self) -> Result<Secret> {
        let key = self.key.lock().unwrap_or_else(PoisonError::into_inner).clone();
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
    fn encrypt(&self, authority: &str, token: &Secret) -> Result<String> {
        self.cipher(authority)?.encrypt(token)
    }

    /// Returns `None` if `text` was encrypted for another host or with another key.
    fn decrypt(&self, authority: &str, text: &str) -> Result<Option<Secret>> {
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
