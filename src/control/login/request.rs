//! Request bodies of the login routes, and their validation with Nomad's error texts.
//!
//! Pure: no I/O, clock or randomness.

use serde::Deserialize;
use stead_model::acl::Secret;

use crate::{LoginError, check_all};

/// Body of `PUT /v1/acl/login`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LoginRequest {
    /// Name of a JWT auth method.
    pub auth_method_name: String,
    /// The JWT.
    pub login_token: Secret,
}

/// Body of `PUT /v1/acl/oidc/auth-url` and, with the parameters of the callback, `complete-auth`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OidcRequest {
    /// Name of an OIDC auth method.
    pub auth_method_name: String,
    /// Random text that only the caller knows. It must be the same in both requests.
    pub client_nonce: Secret,
    /// URI that the provider redirects the browser to.
    #[serde(rename = "RedirectURI")]
    pub redirect_uri: String,
    /// The callback's `state` parameter.
    pub state: String,
    /// The callback's `code` parameter.
    pub code: Secret,
    /// The callback's `iss` parameter, if it has one.
    pub iss: String,
}

fn require(request: &str, fields: &[(&str, &str)]) -> Result<(), LoginError> {
    let missing = fields.iter().filter(|(_, value)| value.is_empty());
    let errors: Vec<String> = missing.map(|(name, _)| format!("missing {name}")).collect();
    check_all(&format!("invalid {request} request"), &errors).map_err(LoginError::Invalid)
}

impl LoginRequest {
    /// Checks that all fields are set.
    pub fn validate(&self) -> Result<(), LoginError> {
        let fields = [
            ("auth method name", self.auth_method_name.as_str()),
            ("login token", self.login_token.reveal()),
        ];
        require("login", &fields)
    }
}

impl OidcRequest {
    /// Checks that the fields of `auth-url` are set.
    pub fn validate_start(&self) -> Result<(), LoginError> {
        let fields = [
            ("auth method name", self.auth_method_name.as_str()),
            ("client nonce", self.client_nonce.reveal()),
            ("redirect URI", self.redirect_uri.as_str()),
        ];
        require("OIDC auth-url", &fields)
    }

    /// Checks that the fields of `complete-auth` are set.
    pub fn validate_completion(&self) -> Result<(), LoginError> {
        let fields = [
            ("auth method name", self.auth_method_name.as_str()),
            ("client nonce", self.client_nonce.reveal()),
            ("state", self.state.as_str()),
            ("code", self.code.reveal()),
            ("redirect URI", self.redirect_uri.as_str()),
        ];
        require("OIDC complete-auth", &fields)
    }
}
