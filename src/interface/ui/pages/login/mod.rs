//! Logging in and out: with a password, a token, a JWT, a one-time link or an OIDC provider.
//!
//! Only a POST request logs in, so a link preview cannot use up a one-time token or an
//! authorization code. The `login` widget sends that request for a link and for an OIDC callback.

mod form;
mod oidc;
pub(super) mod password;
mod site;

use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_model::acl::Secret;
use stead_sys::sort::Order as _;
use stead_view::AuthMethod;

pub(super) use self::oidc::{origin, redirect_uri};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::response::Outcome;
use crate::route::{Route, action, page, raw};
use crate::{link, session};

pub(super) const ROUTES: &[Route] = &[
    page!("login", form::page).public(),
    action!("login", with_token).public(),
    action!("login/password", password::log_in).public(),
    page!("welcome", password::welcome).public(),
    action!("login/welcome", password::accept).public(),
    action!("login/link", with_link).public(),
    action!("login/oidc", oidc::start).public(),
    action!("login/oidc/complete", oidc::complete).public(),
    raw!("settings/tokens", oidc::callback).public(),
    raw!("login/site", site::page),
    action!("login/site", site::authorize),
    action!("logout", log_out).public(),
];

/// Maximum length of a token's secret, which the session stores.
const MAX_TOKEN_BYTES: usize = 256;
/// The login page renders without its optional data after this time, as when there is no leader.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the auth methods with the default first, or none if they cannot be read.
async fn auth_methods(cx: &Context) -> Vec<AuthMethod> {
    let read = tokio::time::timeout(READ_TIMEOUT, cx.api.call(v1::auth_methods())).await;
    let mut methods: Vec<AuthMethod> = read.ok().and_then(Result::ok).unwrap_or_default();
    methods.order_by_key(|method| !method.default);
    methods
}

fn is_jwt(text: &str) -> bool {
    text.starts_with("ey") && text.split('.').count() == 3
}

/// Reports an API error as rejected input. The script takes a 403 for an outdated CSRF token.
fn rejected(error: &UiError) -> UiError {
    UiError::invalid(format::capitalize(&error.message))
}

fn require_acls(cx: &Context) -> Result<()> {
    if cx.is_open() {
        return Err(UiError::invalid("ACLs are disabled, so this cluster has no login."));
    }
    Ok(())
}

/// Starts a session for a verified token, and continues to `next`.
async fn start_session(cx: &Context, token: &Secret, next: &str) -> Result<Outcome> {
    let login = cx.ui.sessions.log_in(cx, token).await?;
    Ok(Outcome::go(link::local(next)).login(login))
}

async fn with_token(cx: &Context) -> Result<Outcome> {
    require_acls(cx)?;
    let text = cx.form.required("token")?;
    let token = if is_jwt(text) { exchange_jwt(cx, text).await? } else { verify(cx, text).await? };
    start_session(cx, &token, cx.form.get("next")).await
}

async fn verify(cx: &Context, text: &str) -> Result<Secret> {
    let invalid = || {
        UiError::invalid("This token does not exist, or has expired.")
            .hint("Paste the token's secret ID, not its accessor ID.")
    };
    if text.len() > MAX_TOKEN_BYTES || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid());
    }
    let token = Secret::from(text.to_owned());
    let api = cx.api.with_token(Some(token.clone()));
    let found = api.optional(v1::own_token()).await?;
    // A user's token has no visible secret, and needs the password.
    found.filter(|found| !found.secret_id.is_empty()).map(|_| token).ok_or_else(invalid)
}

async fn exchange_jwt(cx: &Context, jwt: &str) -> Result<Secret> {
    let chosen = cx.form.get("method");
    let api = cx.api.with_token(None);
    let mut methods = api.call(v1::auth_methods()).await?;
    methods.retain(|method| !method.is_oidc() && (chosen.is_empty() || method.name == chosen));
    let method = methods.iter().min_by_key(|method| !method.default).ok_or_else(|| {
        UiError::invalid("This is a JWT, but the cluster has no auth method for it.")
            .hint("Paste the secret ID of an ACL token instead.")
    })?;
    let request = json!({ "AuthMethodName": method.name, "LoginToken": jwt });
    let token = api.call(v1::login().body(&request)).await.map_err(|it| rejected(&it))?;
    Ok(token.secret_id.into())
}

async fn with_link(cx: &Context) -> Result<Outcome> {
    require_acls(cx)?;
    if cx.session.token.is_some() && !cx.form.flag("replace") {
        return Err(UiError::invalid("You are already logged in.")
            .hint("Open the link again to replace that login."));
    }
    let request = json!({ "OneTimeSecretID": cx.form.required("ott")? });
    let api = cx.api.with_token(None);
    let exchanged = api.call(v1::exchange_one_time_token().body(&request)).await;
    let exchanged = exchanged.map_err(|error| {
        if !error.is_denied() && !error.is_not_found() && error.status != 400 {
            return rejected(&error).hint("Open the link again in a moment.");
        }
        UiError::invalid("This login link was already used, or has expired.")
            .hint("A link works once, for 10 minutes. Run the command below for a new one.")
    })?;
    start_session(cx, &exchanged.token.secret_id.into(), cx.form.get("next")).await
}

async fn log_out(cx: &Context) -> Result<Outcome> {
    let message = match cx.ui.sessions.end(&cx.session).await {
        Ok(()) => "You are logged out.",
        Err(_) => {
            "This browser is logged out of stead, but the servers could not end the session. Its logins to apps last until they expire."
        }
    };
    Ok(Outcome::done(message).then_go("/ui/login").cookie(session::expired_cookie(cx)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jwt_is_told_from_a_secret_id() {
        assert!(is_jwt("eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln"));
        for text in ["c23993c5-7e5c-4a5f-9d6a-0a2b3c4d5e6f", "ey.a", "a.b.c", ""] {
            assert!(!is_jwt(text), "{text}");
        }
    }
}
