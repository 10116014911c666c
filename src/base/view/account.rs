//! Users and their sessions. The agent also encodes these types. Times are Unix seconds.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use stead_model::acl::Secret;

/// Time from a login until its session expires. It ends earlier if its token does.
pub const SESSION_SECS: i64 = 7 * 24 * 3_600;
pub const MIN_PASSWORD_CHARS: usize = 10;
pub const MAX_NAME_CHARS: usize = 64;

/// A user or an open invitation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct User {
    /// Also the accessor ID of the user's token.
    #[serde(rename = "ID")]
    pub id: String,
    /// Empty for an invitation that leaves the choice to its recipient.
    pub name: String,
    /// `viewer`, `operator`, `admin`, or `custom` if the token was edited by hand.
    pub role: String,
    /// One of this type's constants.
    pub status: String,
    pub second_factor: bool,
    /// Number of unused recovery codes.
    pub recovery_codes: usize,
    pub last_login: i64,
    /// 0 without a link.
    pub link_expires: i64,
}

impl User {
    pub const ACTIVE: &str = "active";
    pub const INVITED: &str = "invited";
    /// The password was reset, and the link is not used yet.
    pub const RESET: &str = "reset";
    /// The user's token was deleted by hand.
    pub const SUSPENDED: &str = "suspended";
}

/// A one-time link that sets a password.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UserLink {
    /// The part of the URL after the origin, with the secret.
    pub path: Secret,
    pub expires: i64,
}

/// A TOTP key that is not confirmed yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecondFactorKey {
    /// Name of the user.
    pub name: String,
    /// In Base32.
    pub key: Secret,
}

/// The browser that logs in.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Visitor {
    /// The key of the session to start.
    pub session: Secret,
    /// A random value that the browser keeps between logins.
    pub device: Secret,
    pub address: Option<IpAddr>,
}

/// A request of the web UI to the servers. Only agents can send one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SessionCall {
    HasUsers,
    /// Returns the token of the session with this key.
    Find(Secret),
    /// Ends the session with this key.
    End(Secret),
    /// Starts a session.
    Start(Visitor, Credential),
}

/// The proof with which a session starts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Credential {
    Token(Secret),
    Password { name: String, password: Secret, code: Secret },
    Link { link: Secret, name: String, password: Secret },
}

/// The response to a [`SessionCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionReply {
    /// The session's token.
    Token(Secret),
    NoSession,
    /// The password is correct, and the user has a second factor.
    NeedsCode,
    HasUsers(bool),
}

impl SessionReply {
    pub fn token(self) -> Option<Secret> {
        if let Self::Token(token) = self { Some(token) } else { None }
    }
}
