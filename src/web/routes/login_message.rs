//! The messages of stead's login in front of a route.
//!
//! ```text
//! proxy ──redirect with a Ticket──▶ web UI: the user logs in
//! proxy ◀──redirect with a Code─────┘
//! proxy ──Check──▶ agent ──Verdict──▶ proxy ──cookie with a Session──▶ browser
//! ```
//!
//! Tickets, codes and sessions pass through the browser, so they are signed. The user's token in
//! them is encrypted with a key that agents have and proxies do not.
//!
//! Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, Mac as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::middleware::login::Access;

/// File name of the agent's socket in the proxy's directory. It serves checks and the web UI.
pub const AGENT_SOCKET: &str = "agent.sock";
/// Path on that socket that takes a [`Check`] and returns a [`Verdict`].
pub const CHECK_PATH: &str = "/check";
/// Path of the web UI that takes a [`Ticket`] in the query parameter `ticket`.
pub const SITE_LOGIN_PATH: &str = "/ui/login/site";
/// Query parameter with a [`Code`]. It is the last one of the URL that the user asked for.
pub const CODE_PARAM: &str = "stead_login_code";
const MAX_MESSAGE_BYTES: usize = 4_096;

fn mac(key: &str, parts: &[&str]) -> Option<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).ok()?;
    for part in parts {
        mac.update(part.as_bytes());
        mac.update(&[0]);
    }
    Some(mac)
}

/// Returns a URL-safe value that reveals neither `key` nor the value for another `purpose`.
pub fn derive(key: &str, purpose: &[&str]) -> String {
    let tag = mac(key, purpose).map(|mac| mac.finalize().into_bytes());
    tag.map(|tag| URL_SAFE_NO_PAD.encode(tag)).unwrap_or_default()
}

/// Derives the key of signatures, which proxies get, from the cluster's login key.
pub fn signing_key(login_key: &str) -> String {
    derive(login_key, &["signing"])
}

/// A message that passes through the browser.
pub trait Signed: Serialize + DeserializeOwned {
    /// Keeps one kind of message from being accepted as another.
    const KIND: &'static str;

    /// Returns the expiry, in Unix seconds.
    fn expires(&self) -> i64;

    /// Returns the message and its signature as URL-safe text.
    fn sign(&self, key: &str) -> String {
        let payload = URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default());
        let signature = derive(key, &[Self::KIND, &payload]);
        format!("{payload}.{signature}")
    }

    /// Returns the message in `text`, if `key` signed it and it has not expired.
    fn verify(key: &str, text: &str, now: i64) -> Option<Self> {
        if key.is_empty() || text.len() > MAX_MESSAGE_BYTES {
            return None;
        }
        let (payload, signature) = text.split_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        mac(key, &[Self::KIND, payload])?.verify_slice(&signature).ok()?;
        let message: Self = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()?;
        (now < message.expires()).then_some(message)
    }
}

/// A proxy's request to log a browser in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The route's host, with its port unless that is 443.
    pub authority: String,
    /// The path and query to return to.
    pub target: String,
    /// Digest of a cookie that only the browser which started the login has.
    pub state: String,
    /// Unix seconds.
    pub expires: i64,
}

/// The web UI's response to a [`Ticket`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Code {
    /// As in the ticket.
    pub authority: String,
    /// As in the ticket.
    pub state: String,
    /// The user's token, encrypted for `authority`.
    pub token: String,
    /// Unix seconds.
    pub expires: i64,
}

/// The content of a login cookie.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// As in the code.
    pub authority: String,
    /// As in the code.
    pub token: String,
    /// The result of the check at login.
    pub user: User,
    /// Digest of the [`Access`] that was checked.
    pub access: String,
    /// Time of that check, in Unix seconds.
    pub checked: i64,
    /// Unix seconds.
    pub expires: i64,
}

impl Signed for Ticket {
    const KIND: &'static str = "ticket";

    fn expires(&self) -> i64 {
        self.expires
    }
}

impl Signed for Code {
    const KIND: &'static str = "code";

    fn expires(&self) -> i64 {
        self.expires
    }
}

impl Signed for Session {
    const KIND: &'static str = "session";

    fn expires(&self) -> i64 {
        self.expires
    }
}

/// A proxy's query whether a token may use a route.
#[derive(Clone, Serialize, Deserialize)]
pub struct Check {
    /// The token.
    pub token: String,
    /// The authority for which `token` is encrypted, or `None` for a secret ID.
    pub encrypted_for: Option<String>,
    /// The route's requirement.
    pub access: Access,
}

impl std::fmt::Debug for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Check").field("access", &self.access).finish_non_exhaustive()
    }
}

/// The result of a [`Check`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The token may use the route.
    Allowed(User),
    /// The token is valid, but lacks the permission.
    Forbidden,
    /// The token is unknown or has expired, or ACLs are disabled.
    Invalid,
}

/// The holder of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The token's name, or its accessor ID if it has none.
    pub name: String,
    /// The token's expiry in Unix seconds, if it has one.
    pub expires: Option<i64>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn code() -> Code {
        Code { authority: "a.test".into(), state: "s".into(), token: "t".into(), expires: 10 }
    }

    #[test]
    fn a_message_needs_its_key_and_kind_and_expires() {
        let text = code().sign("key");
        assert_eq!(Code::verify("key", &text, 9), Some(code()));
        assert_eq!(Code::verify("key", &text, 10), None);
        assert_eq!(Code::verify("other", &text, 9), None);
        assert_eq!(Code::verify("", &code().sign(""), 9), None);
        let (payload, _) = text.split_once('.').unwrap();
        let as_ticket = format!("{payload}.{}", derive("key", &[Ticket::KIND, payload]));
        assert_eq!(Code::verify("key", &as_ticket, 9), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_changed_message_is_rejected(position: prop::sample::Index, insert in "[A-Za-z0-9_.-]{0,2}") {
            let text = code().sign("key");
            let mut changed = text.clone();
            let position = position.index(text.len());
            changed.replace_range(position..=position, &insert);
            prop_assert_eq!(Code::verify("key", &changed, 0).is_some(), changed == text);
        }
    }
}
