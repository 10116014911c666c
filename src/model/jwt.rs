//! ◆ What a token says, and how it is written: a JSON Web Token (RFC 7519).

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::{KeyId, Timestamp};

/// What signs a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// Costs next to nothing.
    #[serde(rename = "EdDSA")]
    Ed25519,
    /// What every reader of tokens understands; the large clouds take nothing else.
    #[serde(rename = "RS256")]
    Rsa,
}

/// Tells a root key's second public key from its first: many readers look for nothing but the id.
const SECOND: &str = "-ed25519";

impl Algorithm {
    /// The id of the public key that follows from a root key.
    pub fn key_id(self, root_key: &KeyId) -> String {
        match self {
            Self::Ed25519 => format!("{root_key}{SECOND}"),
            Self::Rsa => root_key.to_string(),
        }
    }

    fn root_key(self, key_id: &str) -> Option<KeyId> {
        match self {
            Self::Ed25519 => key_id.strip_suffix(SECOND).map(KeyId::from),
            Self::Rsa => Some(KeyId::from(key_id)),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    alg: Algorithm,
    kid: String,
    #[serde(default)]
    typ: String,
}

/// Who a task is. Times are seconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Whom it is told.
    pub aud: Vec<String>,
    /// Until when that is true; none for as long as the allocation lives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    /// When it was said.
    pub iat: i64,
    /// By whom, if the servers have a name that others know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
    /// No other token has it.
    pub jti: String,
    /// Not before this time.
    pub nbf: i64,
    /// `region:namespace:job:group:task:identity`.
    pub sub: String,
    /// The task's namespace.
    pub nomad_namespace: String,
    /// Its job, or the one that launched it.
    pub nomad_job_id: String,
    /// Its allocation.
    pub nomad_allocation_id: String,
    /// Its name.
    pub nomad_task: String,
    /// What its namespace adds.
    #[serde(flatten)]
    pub extra: BTreeMap<String, String>,
}

impl Claims {
    /// What `token` says, unproven: for whoever was given it by the servers.
    pub fn of(token: &str) -> Option<Self> {
        Token::read(token).map(|token| token.claims)
    }

    /// Whether it is told to `audience`, and still true.
    pub fn is_for(&self, audience: &str, now: Timestamp) -> bool {
        let is_over = self.exp.is_some_and(|end| end <= now.0 / SECOND_NS);
        !is_over && self.aud.iter().any(|one| one == audience)
    }
}

/// Nanoseconds.
const SECOND_NS: i64 = 1_000_000_000;

/// A token as somebody showed it. Nothing it says is proven before its signature is checked.
#[derive(Debug, Clone)]
pub struct Token {
    /// What it says.
    pub claims: Claims,
    /// The root key that it claims to be signed with.
    pub root_key: KeyId,
    pub algorithm: Algorithm,
    pub message: String,
    pub signature: Vec<u8>,
}

impl Token {
    /// Reads a token; nothing when it is none of ours.
    pub fn read(text: &str) -> Option<Self> {
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let (message, signature) = text.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let Header { alg, kid, .. } = serde_json::from_slice(&decode(header)?).ok()?;
        Some(Self {
            claims: serde_json::from_slice(&decode(claims)?).ok()?,
            root_key: alg.root_key(&kid)?,
            algorithm: alg,
            message: message.to_owned(),
            signature: decode(signature)?,
        })
    }
}

/// What is signed of a token.
pub fn message(algorithm: Algorithm, root_key: &KeyId, claims: &Claims) -> String {
    let kid = algorithm.key_id(root_key);
    let header = Header { alg: algorithm, kid, typ: "JWT".to_owned() };
    // Texts and numbers always have a text.
    let text = |json: serde_json::Result<Vec<u8>>| URL_SAFE_NO_PAD.encode(json.unwrap_or_default());
    format!("{}.{}", text(serde_json::to_vec(&header)), text(serde_json::to_vec(claims)))
}

/// The token of a message and its signature.
pub fn signed(message: &str, signature: &[u8]) -> String {
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}
