//! Claims and encoding of workload identity tokens, which are JSON Web Tokens (RFC 7519).
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::{KeyId, Timestamp};

/// Signature algorithm of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// Fast to sign and verify.
    #[serde(rename = "EdDSA")]
    Ed25519,
    /// Supported by every JWT library, and the only algorithm that the large cloud providers
    /// accept.
    #[serde(rename = "RS256")]
    Rsa,
}

/// Distinguishes a root key's Ed25519 key from its RSA key, because many verifiers select keys by
/// `kid` alone.
const ED25519_KID_SUFFIX: &str = "-ed25519";

impl Algorithm {
    /// Returns the `kid` of the root key's public key for this algorithm.
    pub fn key_id(self, root_key: &KeyId) -> String {
        match self {
            Self::Ed25519 => format!("{root_key}{ED25519_KID_SUFFIX}"),
            Self::Rsa => root_key.to_string(),
        }
    }

    fn root_key(self, key_id: &str) -> Option<KeyId> {
        match self {
            Self::Ed25519 => key_id.strip_suffix(ED25519_KID_SUFFIX).map(KeyId::from),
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

/// Claims of a workload identity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// Audience.
    pub aud: Vec<String>,
    /// Expiry, in Unix seconds. Without it the token is valid for the lifetime of the allocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    /// Issue time, in Unix seconds.
    pub iat: i64,
    /// Issuer URL, if one is configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
    /// Unique token ID.
    pub jti: String,
    /// Start of validity, in Unix seconds.
    pub nbf: i64,
    /// `region:namespace:job:group:task:identity`.
    pub sub: String,
    /// The task's namespace.
    pub nomad_namespace: String,
    /// The task's job, or the parent of a periodic or dispatched job.
    pub nomad_job_id: String,
    /// The task's allocation.
    pub nomad_allocation_id: String,
    /// The task's name.
    pub nomad_task: String,
    /// Extra claims configured in the namespace.
    #[serde(flatten)]
    pub extra: BTreeMap<String, String>,
}

impl Claims {
    /// Decodes the claims without verifying the signature. Only for tokens received from the
    /// servers.
    pub fn of(token: &str) -> Option<Self> {
        Token::read(token).map(|token| token.claims)
    }

    /// Whether the token is addressed to `audience` and has not expired.
    pub fn is_for(&self, audience: &str, now: Timestamp) -> bool {
        let is_expired = self.exp.is_some_and(|end| end <= now.0 / NANOS_PER_SECOND);
        !is_expired && self.aud.iter().any(|one| one == audience)
    }
}

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// A decoded token. Its contents are untrusted until the signature is verified.
#[derive(Debug, Clone)]
pub struct Token {
    /// The unverified claims.
    pub claims: Claims,
    /// The root key named in the header.
    pub root_key: KeyId,
    pub algorithm: Algorithm,
    pub message: String,
    pub signature: Vec<u8>,
}

impl Token {
    /// Decodes a token. Returns `None` if it is not in stead's format.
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

/// Returns the signing input of a token: its encoded header and claims.
pub fn message(algorithm: Algorithm, root_key: &KeyId, claims: &Claims) -> String {
    let kid = algorithm.key_id(root_key);
    let header = Header { alg: algorithm, kid, typ: "JWT".to_owned() };
    // Serializing strings and numbers cannot fail.
    let text = |json: serde_json::Result<Vec<u8>>| URL_SAFE_NO_PAD.encode(json.unwrap_or_default());
    format!("{}.{}", text(serde_json::to_vec(&header)), text(serde_json::to_vec(claims)))
}

/// Appends the encoded signature to the signing input.
pub fn signed(message: &str, signature: &[u8]) -> String {
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
}
