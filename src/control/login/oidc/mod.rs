//! The authorization code flow of OIDC.

mod attempt;
mod metadata;

use std::sync::Arc;

use attempt::Attempt;
pub use attempt::FlowKey;
pub(crate) use metadata::{DISCOVERY_PATH, Metadata};
use serde_json::Value;
use stead_model::Timestamp;
use stead_model::acl::login::{AuthMethod, AuthMethodConfig};
use stead_sys::text::{escape_controls, excerpt};
use stead_sys::{clock, ids};
use url::Url;

use crate::documents::{self, Tokens};
use crate::fetch::{REQUEST_TIMEOUT, Response};
use crate::jwt::claims;
use crate::provider::Documents;
use crate::request::OidcRequest;
use crate::{Claims, LoginError, Provider};

const EXCHANGE_ERROR: &str = "failed to exchange token with provider";
/// Maximum length of the provider's part of an error, in characters.
const MAX_ERROR_CHARS: usize = 300;

impl Provider {
    /// Starts a login and returns the URL that the user must open.
    pub async fn auth_url(
        self: &Arc<Self>,
        key: &FlowKey,
        request: &OidcRequest,
    ) -> Result<String, LoginError> {
        self.check_request(request)?;
        let (config, documents) = (&self.config, self.documents().await?);
        let endpoint = metadata(&documents)?.authorization_endpoint.clone();
        let mut url = endpoint.ok_or_else(|| missing("authorization_endpoint"))?;
        let now = Timestamp(clock::unix_nanos());
        let attempt = Attempt::start(key, &self.method, request, &ids::uuid(), now);
        let others = config.oidc_scopes.iter().map(String::as_str).filter(|one| *one != "openid");
        let scopes: Vec<&str> = std::iter::once("openid").chain(others).collect();
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &config.oidc_client_id)
            .append_pair("redirect_uri", &request.redirect_uri)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("state", &attempt.state)
            .append_pair("nonce", &attempt.nonce);
        if config.oidc_enable_pkce {
            url.query_pairs_mut()
                .append_pair("code_challenge", &attempt.challenge())
                .append_pair("code_challenge_method", "S256");
        }
        Ok(url.into())
    }

    /// Exchanges the code of a callback and returns the user's claims.
    pub async fn complete_auth(
        self: &Arc<Self>,
        key: &FlowKey,
        request: &OidcRequest,
    ) -> Result<Claims, LoginError> {
        self.check_request(request)?;
        let attempt =
            Attempt::resume(key, &self.method, request, Timestamp(clock::unix_nanos()))
                .map_err(|error| LoginError::Invalid(format!("{error}; hint: log in again")))?;
        let documents = self.documents().await?;
        let metadata = metadata(&documents)?;
        if request.iss != metadata.issuer && (metadata.sends_issuer || !request.iss.is_empty()) {
            let text = "invalid or missing issuer (iss) parameter in the callback";
            return Err(LoginError::Invalid(text.to_owned()));
        }
        let tokens = self.exchange(metadata, request, &attempt).await?;
        let no_token = || LoginError::Provider(format!("{EXCHANGE_ERROR}: missing id_token"));
        let id_token = tokens.id_token.0.as_deref().ok_or_else(no_token)?;
        let check = |claims: Claims| {
            check_id_token(&claims, &self.config, &metadata.issuer, &attempt.nonce).map(|()| claims)
        };
        let claims = self.verify(id_token).await?.and_then(check);
        let claims =
            claims.map_err(|error| LoginError::Rejected(format!("invalid ID token: {error}")))?;
        match &metadata.userinfo_endpoint {
            Some(url) if !self.config.oidc_disable_user_info => {
                let access_token = tokens.access_token.0.as_deref();
                self.add_user_info(claims, url, access_token).await.map_err(|error| {
                    LoginError::Provider(format!(
                        "failed to retrieve the user info claims: {error}; hint: set \
                         OIDCDisableUserInfo to use only the ID token"
                    ))
                })
            }
            _ => Ok(claims),
        }
    }

    fn check_request(&self, request: &OidcRequest) -> Result<(), LoginError> {
        self.require_type(AuthMethod::OIDC)?;
        let uri = &request.redirect_uri;
        if self.config.allowed_redirect_uris.iter().any(|allowed| is_same_redirect(allowed, uri)) {
            return Ok(());
        }
        Err(LoginError::Invalid(format!(
            "redirect URI \"{}\" is not allowed; hint: add it to the auth method's \
             AllowedRedirectURIs",
            truncate(uri)
        )))
    }

    /// Calls the token endpoint and returns its JSON.
    async fn exchange(
        &self,
        metadata: &Metadata,
        request: &OidcRequest,
        attempt: &Attempt,
    ) -> Result<Tokens, LoginError> {
        let url = metadata.token_endpoint.as_ref().ok_or_else(|| missing("token_endpoint"))?;
        let failed = |error: String| LoginError::Provider(format!("{EXCHANGE_ERROR}: {error}"));
        let permit = tokio::time::timeout(REQUEST_TIMEOUT, self.exchanges.acquire()).await;
        let _permit = permit.map_err(|_| failed("too many logins in progress".to_owned()))?;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", request.code.reveal()),
            ("redirect_uri", request.redirect_uri.as_str()),
        ];
        if self.config.oidc_enable_pkce {
            form.push(("code_verifier", attempt.verifier.reveal()));
        }
        let response = self.post_as_client(url, form).await.map_err(failed)?;
        let json = parse_json(&response);
        if let Some(code) = json.error.0.as_deref() {
            let description = json.error_description.0.as_deref().unwrap_or("no description");
            let mut text = format!("{code}: {description}");
            if !self.client_secret.reveal().is_empty() {
                text = text.replace(self.client_secret.reveal(), "[secret]");
            }
            return Err(LoginError::Rejected(format!("{EXCHANGE_ERROR}: {}", truncate(&text))));
        }
        response.success().map(|_| json).map_err(failed)
    }

    /// Posts `form` with the client's credentials. Providers accept the secret in either the header
    /// or the form, often per client, so the metadata cannot select the place.
    async fn post_as_client<'a>(
        &'a self,
        url: &Url,
        mut form: Vec<(&'a str, &'a str)>,
    ) -> Result<Response, String> {
        let (id, secret) = (self.config.oidc_client_id.as_str(), self.client_secret.reveal());
        let fetcher = self.fetcher().await?;
        if !secret.is_empty() {
            let response = fetcher.post(url, &form, Some([id, secret])).await?;
            let is_client_rejected = matches!(
                parse_json(&response).error.0.as_deref(),
                Some("invalid_client" | "unauthorized_client" | "invalid_request")
            );
            if !is_client_rejected {
                return Ok(response);
            }
            form.push(("client_secret", secret));
        }
        form.push(("client_id", id));
        fetcher.post(url, &form, None).await
    }

    async fn add_user_info(
        &self,
        claims: Claims,
        url: &Url,
        access_token: Option<&str>,
    ) -> Result<Claims, String> {
        let json = self.fetcher().await?.get(url, access_token).await?;
        let user_info =
            stead_sys::json::from_slice(&json).map_err(|_| "the response is not JSON")?;
        merge_user_info(claims, user_info)
    }
}

fn parse_json(response: &Response) -> Tokens {
    documents::read(&stead_sys::json::from_slice(&response.body).unwrap_or_default())
}

fn metadata(documents: &Documents) -> Result<&Metadata, LoginError> {
    documents.metadata.as_ref().ok_or_else(|| missing("issuer"))
}

fn missing(field: &str) -> LoginError {
    LoginError::Provider(format!("the OIDC discovery document has no {field}"))
}

fn truncate(text: &str) -> String {
    escape_controls(text, &[]).chars().take(MAX_ERROR_CHARS).collect()
}

/// Compares redirect URIs exactly, except for the port of a loopback address (RFC 8252).
fn is_same_redirect(allowed: &str, given: &str) -> bool {
    let without_port = |uri: &str| {
        let mut url = Url::parse(uri).ok().filter(|url| url.as_str() == uri)?;
        url.set_port(None).ok()?;
        matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")).then_some(url)
    };
    allowed == given || without_port(allowed).is_some_and(|url| without_port(given) == Some(url))
}

/// Checks the claims that OIDC requires of an ID token.
fn check_id_token(
    claims: &Claims,
    config: &AuthMethodConfig,
    issuer: &str,
    nonce: &str,
) -> Result<(), String> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    claims::check_issuer(claims, &[issuer.to_owned()])?;
    claims::check_issuer(claims, &config.bound_issuer)?;
    claims::check_audience(claims, std::slice::from_ref(&config.oidc_client_id))?;
    if let Some(party) = text("azp").filter(|party| *party != config.oidc_client_id) {
        return Err(format!("it was issued to the client \"{}\" (azp)", excerpt(party)));
    }
    if text("nonce") != Some(nonce) {
        return Err("its nonce belongs to another login attempt".to_owned());
    }
    if text("sub").is_none_or(str::is_empty) || !claims.get("exp").is_some_and(Value::is_number) {
        return Err("missing sub or exp claim".to_owned());
    }
    Ok(())
}

/// Adds the claims of the userinfo endpoint. As in Nomad, they override all but `iss` and `sub`.
fn merge_user_info(mut claims: Claims, user_info: Claims) -> Result<Claims, String> {
    if user_info.get("sub") != claims.get("sub") {
        return Err("its sub claim differs from that of the ID token".to_owned());
    }
    claims.extend(user_info.into_iter().filter(|(name, _)| name != "iss"));
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(value: Value) -> Claims {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn only_the_port_of_a_loopback_redirect_may_differ() {
        let local = "http://localhost:4649/oidc/callback";
        assert!(is_same_redirect(local, "http://localhost:5000/oidc/callback"));
        for other in [
            "http://localhost:4649/oidc/callback/",
            "http://localhost:4649/oidc/callback?next=x",
            "http://localhost.example.com:4649/oidc/callback",
            "http://localhost:4649@example.com/oidc/callback",
            "http://localhost:1\\@example.com/../oidc/callback",
            "https://localhost:4649/oidc/callback",
        ] {
            assert!(!is_same_redirect(local, other), "{other}");
        }
        assert!(!is_same_redirect("https://a.example/ui", "https://a.example:444/ui"));
    }

    #[test]
    fn id_token_must_be_for_this_client_and_attempt() {
        let config = AuthMethodConfig { oidc_client_id: "c".into(), ..AuthMethodConfig::default() };
        let check = |name: &str, value: Value| {
            let mut claims =
                json!({ "iss": "i", "aud": ["x", "c"], "nonce": "n", "sub": "s", "exp": 1 });
            claims[name] = value;
            check_id_token(&object(claims), &config, "i", "n")
        };
        assert_eq!(check("azp", "c".into()), Ok(()));
        for name in ["iss", "aud", "azp", "nonce", "exp"] {
            assert!(check(name, "x".into()).is_err(), "{name}");
        }
        for name in ["iss", "aud", "nonce", "sub", "exp"] {
            assert!(check(name, Value::Null).is_err(), "{name}");
        }
    }

    #[test]
    fn user_info_cannot_change_the_user() {
        let merge = |info| merge_user_info(object(json!({ "iss": "i", "sub": "s" })), object(info));
        let merged = merge(json!({ "iss": "x", "sub": "s", "a": 1 })).unwrap();
        assert_eq!(Value::Object(merged), json!({ "iss": "i", "sub": "s", "a": 1 }));
        assert!(merge(json!({ "sub": "t" })).is_err() && merge(json!({})).is_err());
    }
}
