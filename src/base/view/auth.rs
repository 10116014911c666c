//! Auth methods, binding rules and the responses of the login routes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use stead_model::acl::Secret;

use crate::AclToken;

/// An auth method. List stubs have only the name, the type and the default flag.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuthMethod {
    pub name: String,
    /// `OIDC` or `JWT`.
    #[serde(rename = "Type")]
    pub kind: String,
    pub default: bool,
    pub token_locality: String,
    pub token_name_format: String,
    #[serde(rename = "MaxTokenTTL")]
    pub max_token_ttl: String,
    pub config: AuthMethodConfig,
    pub create_index: u64,
    pub modify_index: u64,
}

impl AuthMethod {
    pub fn is_oidc(&self) -> bool {
        self.kind.eq_ignore_ascii_case("OIDC")
    }
}

/// The provider settings of an auth method. It has every field, so that the CLI can report an
/// unknown key in a configuration file.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct AuthMethodConfig {
    #[serde(rename = "JWTValidationPubKeys")]
    pub public_keys: Vec<String>,
    #[serde(rename = "JWKSURL")]
    pub jwks_url: String,
    #[serde(rename = "JWKSCACert")]
    pub jwks_ca_cert: String,
    #[serde(rename = "OIDCDiscoveryURL")]
    pub discovery_url: String,
    #[serde(rename = "OIDCClientID")]
    pub client_id: String,
    #[serde(rename = "OIDCClientSecret")]
    pub client_secret: Secret,
    #[serde(rename = "OIDCClientAssertion")]
    pub client_assertion: Option<ClientAssertion>,
    #[serde(rename = "OIDCEnablePKCE")]
    pub enable_pkce: bool,
    #[serde(rename = "OIDCDisableUserInfo")]
    pub disable_user_info: bool,
    #[serde(rename = "OIDCScopes")]
    pub scopes: Vec<String>,
    pub bound_audiences: Vec<String>,
    pub bound_issuer: Vec<String>,
    #[serde(rename = "AllowedRedirectURIs")]
    pub allowed_redirect_uris: Vec<String>,
    pub discovery_ca_pem: Vec<String>,
    pub signing_algs: Vec<String>,
    /// This and the other leeways are a duration string or a number of nanoseconds.
    pub expiration_leeway: Value,
    pub not_before_leeway: Value,
    pub clock_skew_leeway: Value,
    pub claim_mappings: BTreeMap<String, String>,
    pub list_claim_mappings: BTreeMap<String, String>,
    pub verbose_logging: bool,
}

/// The signed assertion that replaces an OIDC client secret.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientAssertion {
    pub key_source: String,
    pub key_algorithm: String,
    pub audience: Vec<String>,
    pub extra_headers: BTreeMap<String, String>,
    pub private_key: BTreeMap<String, Secret>,
}

/// A binding rule. List stubs have no selector and no binding.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BindingRule {
    #[serde(rename = "ID")]
    pub id: String,
    pub description: String,
    pub auth_method: String,
    pub selector: String,
    pub bind_type: String,
    pub bind_name: String,
    pub create_time: String,
    pub modify_time: String,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The start of an OIDC login.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AuthUrl {
    /// The provider's login page.
    #[serde(rename = "AuthURL")]
    pub url: String,
}

/// The response to the creation of a one-time token.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(missing_debug_implementations, reason = "contains a secret")]
pub struct CreatedOneTimeToken {
    pub one_time_token: OneTimeToken,
}

/// A secret that can be exchanged once for the token that created it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(missing_debug_implementations, reason = "contains a secret")]
pub struct OneTimeToken {
    #[serde(rename = "OneTimeSecretID")]
    pub secret_id: String,
    pub expires_at: String,
}

/// The response to the exchange of a one-time token.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(missing_debug_implementations, reason = "contains a secret")]
pub struct ExchangedToken {
    pub token: AclToken,
}
