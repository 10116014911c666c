//! Auth methods, binding rules and one-time tokens. The first two serialize to Nomad's JSON.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Secret;
use crate::{Index, Nanos, Timestamp, go_json, time};

/// Namespace of the variables that hold client secrets. It is not a valid name, and no token has
/// access to it.
pub const SECRETS_NAMESPACE: &str = "_acl";

/// Replaces a client secret in the state and in responses.
pub const REDACTED: &str = "redacted";

/// An identity provider whose users can log in.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthMethod {
    /// Unique name.
    pub name: String,
    /// [`Self::OIDC`] or [`Self::JWT`].
    #[serde(rename = "Type")]
    pub kind: String,
    /// `local` or `global`.
    pub token_locality: String,
    /// Template for the names of tokens.
    pub token_name_format: String,
    /// Lifetime of tokens.
    #[serde(rename = "MaxTokenTTL", with = "duration_text")]
    pub max_token_ttl: Nanos,
    /// Whether `login` uses this method unless another is named.
    pub default: bool,
    /// Provider settings. Always present in a stored method.
    pub config: Option<AuthMethodConfig>,
    /// Content hash. It is public, so it does not cover the client secret.
    pub hash: String,
    /// Creation time.
    #[serde(with = "time::rfc3339")]
    pub create_time: Timestamp,
    /// Time of the last change.
    #[serde(with = "time::rfc3339")]
    pub modify_time: Timestamp,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl AuthMethod {
    /// Type of a method that uses the authorization code flow.
    pub const OIDC: &'static str = "OIDC";
    /// Type of a method whose callers already have a JWT.
    pub const JWT: &'static str = "JWT";
}

/// Provider settings of an auth method.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "the fields are Nomad's")]
pub struct AuthMethodConfig {
    /// PEM public keys or certificates that verify JWTs.
    #[serde(rename = "JWTValidationPubKeys", with = "go_json")]
    pub jwt_validation_pub_keys: Vec<String>,
    /// URL of the key set that verifies JWTs.
    #[serde(rename = "JWKSURL")]
    pub jwks_url: String,
    /// PEM CA certificates for the key set's URL.
    #[serde(rename = "JWKSCACert")]
    pub jwks_ca_cert: String,
    /// The issuer's URL.
    #[serde(rename = "OIDCDiscoveryURL")]
    pub oidc_discovery_url: String,
    /// PEM CA certificates for the issuer's endpoints.
    #[serde(with = "go_json")]
    pub discovery_ca_pem: Vec<String>,
    /// OAuth client ID.
    #[serde(rename = "OIDCClientID")]
    pub oidc_client_id: String,
    /// OAuth client secret. In a stored method it is empty or [`REDACTED`].
    #[serde(rename = "OIDCClientSecret")]
    pub oidc_client_secret: Secret,
    /// Not supported. Null in a stored method.
    #[serde(rename = "OIDCClientAssertion")]
    pub oidc_client_assertion: Option<Value>,
    /// Whether the code flow uses PKCE.
    #[serde(rename = "OIDCEnablePKCE")]
    pub oidc_enable_pkce: bool,
    /// Whether only the claims of the ID token are used.
    #[serde(rename = "OIDCDisableUserInfo")]
    pub oidc_disable_user_info: bool,
    /// Scopes to request besides `openid`.
    #[serde(rename = "OIDCScopes", with = "go_json")]
    pub oidc_scopes: Vec<String>,
    /// Accepted `aud` claims. Empty accepts any.
    #[serde(with = "go_json")]
    pub bound_audiences: Vec<String>,
    /// Accepted `iss` claims. Empty accepts any.
    #[serde(with = "go_json")]
    pub bound_issuer: Vec<String>,
    /// Accepted redirect URIs.
    #[serde(rename = "AllowedRedirectURIs", with = "go_json")]
    pub allowed_redirect_uris: Vec<String>,
    /// Accepted signature algorithms. Empty means RS256.
    #[serde(with = "go_json")]
    pub signing_algs: Vec<String>,
    /// Lifetime of a JWT without `exp`. Zero is the default, and a negative value is none.
    #[serde(with = "duration_text")]
    pub expiration_leeway: Nanos,
    /// Time before `exp` from which a JWT without `nbf` and `iat` is valid.
    #[serde(with = "duration_text")]
    pub not_before_leeway: Nanos,
    /// Tolerated clock difference.
    #[serde(with = "duration_text")]
    pub clock_skew_leeway: Nanos,
    /// Maps a claim name or JSON pointer to a name below `value`.
    #[serde(with = "go_json")]
    pub claim_mappings: BTreeMap<String, String>,
    /// Maps a claim name or JSON pointer to a name below `list`.
    #[serde(with = "go_json")]
    pub list_claim_mappings: BTreeMap<String, String>,
    /// Whether the claims of each login are logged.
    pub verbose_logging: bool,
}

/// Grants a role, a policy or management access to the users that its selector matches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRule {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Free-form description.
    pub description: String,
    /// Name of the auth method.
    pub auth_method: String,
    /// Filter expression over the mapped claims. Empty matches every user.
    pub selector: String,
    /// `role`, `policy` or `management`.
    pub bind_type: String,
    /// Template for the name of the role or policy.
    pub bind_name: String,
    /// Content hash.
    pub hash: String,
    /// Creation time.
    #[serde(with = "time::rfc3339")]
    pub create_time: Timestamp,
    /// Time of the last change.
    #[serde(with = "time::rfc3339")]
    pub modify_time: Timestamp,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A single-use reference to an ACL token. It is stored under the hash of its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OneTimeToken {
    /// Accessor ID of the ACL token.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Expiry time.
    #[serde(with = "time::rfc3339")]
    pub expires_at: Timestamp,
}

/// A duration that is written in Go's syntax, with zero as an empty string. Nanoseconds are read too.
mod duration_text {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};
    use serde_json::Value;

    use crate::{Nanos, duration};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(super) fn serialize<S: Serializer>(nanos: &Nanos, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&if nanos.0 == 0 { String::new() } else { duration::format(*nanos) })
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Nanos, D::Error> {
        let invalid = || D::Error::custom("invalid duration: expected a string such as \"1h\"");
        match Value::deserialize(from)? {
            Value::Null => Ok(Nanos::ZERO),
            Value::String(text) if text.is_empty() => Ok(Nanos::ZERO),
            Value::String(text) => duration::parse(&text).map_err(D::Error::custom),
            Value::Number(nanos) => nanos.as_i64().map(Nanos).ok_or_else(invalid),
            Value::Bool(_) | Value::Array(_) | Value::Object(_) => Err(invalid()),
        }
    }
}
