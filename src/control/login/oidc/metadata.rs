//! The OIDC discovery document.
//!
//! Pure: no I/O, clock or randomness.

use stead_sys::text::excerpt;
use url::Url;

use crate::documents::{self, Discovery, Text};

/// Path of the document below the issuer's URL.
pub(crate) const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// The parts of the document that a login uses.
#[derive(Debug)]
pub(crate) struct Metadata {
    pub(super) issuer: String,
    pub(crate) jwks_uri: Url,
    /// An issuer of workload tokens has only keys, and none of the endpoints.
    pub(super) authorization_endpoint: Option<Url>,
    pub(super) token_endpoint: Option<Url>,
    pub(super) userinfo_endpoint: Option<Url>,
    /// Whether callbacks have an `iss` parameter (RFC 9207).
    pub(super) sends_issuer: bool,
}

impl Metadata {
    /// Parses the document of `issuer`, which has no trailing slash.
    pub(crate) fn parse(json: &[u8], issuer: &str) -> Result<Self, String> {
        let json =
            stead_sys::json::from_slice(json).map_err(|_| "the response is not valid JSON")?;
        let it: Discovery = documents::read(&json);
        let found = it.issuer.0.as_deref().unwrap_or_default();
        if found.trim_end_matches('/') != issuer {
            return Err(format!(
                "its issuer \"{}\" differs from OIDCDiscoveryURL; hint: use the issuer's URL",
                excerpt(found)
            ));
        }
        let allows_http = issuer.starts_with("http:");
        let is_allowed =
            |url: &Url| url.scheme() == "https" || (allows_http && url.scheme() == "http");
        let endpoint = |name: &str, field: Text| match field.0.as_deref() {
            None | Some("") => Ok(None),
            Some(text) => {
                let url = Url::parse(text).ok().filter(is_allowed);
                url.map(Some).ok_or_else(|| format!("invalid {name}: expected an https URL"))
            }
        };
        Ok(Self {
            issuer: found.to_owned(),
            jwks_uri: endpoint("jwks_uri", it.jwks_uri)?.ok_or("missing jwks_uri")?,
            authorization_endpoint: endpoint("authorization_endpoint", it.authorization_endpoint)?,
            token_endpoint: endpoint("token_endpoint", it.token_endpoint)?,
            userinfo_endpoint: endpoint("userinfo_endpoint", it.userinfo_endpoint)?,
            sends_issuer: it.authorization_response_iss_parameter_supported == true,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn issuer_must_match_and_endpoints_must_not_be_less_secure() {
        let parse = |issuer: &str, endpoint: &str| {
            let document = json!({
                "issuer": issuer, "jwks_uri": "https://a/k", "authorization_endpoint": endpoint,
            });
            Metadata::parse(document.to_string().as_bytes(), "https://a")
        };
        assert_eq!(parse("https://a/", "https://b/auth").unwrap().issuer, "https://a/");
        assert!(parse("https://b", "https://b/auth").unwrap_err().contains("differs"));
        for endpoint in ["http://a/auth", "javascript:alert(1)", "/auth"] {
            assert!(parse("https://a", endpoint).unwrap_err().contains("authorization_endpoint"));
        }
    }
}
