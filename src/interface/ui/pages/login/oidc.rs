//! Login with an OIDC provider.
//!
//! ```text
//! POST login/oidc ──▶ provider ──▶ GET settings/tokens?code&state ──▶ POST login/oidc/complete
//! ```
//!
//! A short-lived cookie holds the pending login, so the UI stores nothing for a visitor. The client
//! nonce is derived from the session ID, so no other browser can complete the login.

use std::future::{Ready, ready};

use axum::http::request::Parts;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_api_client::v1;
use url::Url;

use super::form::{frame, retry_button};
use super::{rejected, require_acls, start_session};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Tone, format, layout, notice};
use crate::link;
use crate::response::{self, Outcome};
use crate::session::cookie;

const COOKIE: &str = "oidc";
/// Time for the user to log in at the provider.
const PENDING_SECS: i64 = 600;
/// Nomad's callback path, which existing providers already allow.
const CALLBACK_PATH: &str = "/ui/settings/tokens";
/// A longer `next` is dropped, because browsers limit a cookie to 4 KiB.
const MAX_NEXT_BYTES: usize = 2_048;
const NOT_PENDING: &str = "This login was not started in this browser, or took too long.";

/// A login that waits for the provider.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pending {
    method: String,
    redirect_uri: String,
    /// Makes the client nonce unique.
    salt: String,
    /// The `state` that the provider must return.
    state: String,
    next: String,
}

impl Pending {
    fn encode(&self) -> String {
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    /// Returns the pending login in a cookie, if `state` belongs to it.
    fn decode(cookie: &str, state: &str) -> Option<Self> {
        let pending: Self =
            stead_sys::json::from_slice(&URL_SAFE_NO_PAD.decode(cookie).ok()?).ok()?;
        (!state.is_empty() && pending.state == state).then_some(pending)
    }

    fn of(cx: &Context, state: &str) -> Option<Self> {
        Self::decode(cookie::get(&cx.headers, COOKIE)?, state)
    }

    fn client_nonce(&self, cx: &Context) -> String {
        cx.session.derive(&format!("oidc {}", self.salt))
    }
}

/// Returns the callback URL for the address at which the browser reached the UI.
pub(in crate::pages) fn redirect_uri(cx: &Context) -> String {
    format!("{}{CALLBACK_PATH}", origin(cx))
}

/// Returns the scheme and the authority by which the browser reached the UI.
pub(in crate::pages) fn origin(cx: &Context) -> String {
    match cx.header("origin") {
        "" | "null" => {
            let scheme = if cookie::is_https(cx) { "https" } else { "http" };
            format!("{scheme}://{}", cx.host())
        }
        origin => origin.to_owned(),
    }
}

pub(super) async fn start(cx: &Context) -> Result<Outcome> {
    require_acls(cx)?;
    let next = Some(cx.form.get("next")).filter(|next| next.len() <= MAX_NEXT_BYTES);
    let mut pending = Pending {
        method: cx.form.required("method")?.to_owned(),
        redirect_uri: redirect_uri(cx),
        salt: stead_sys::ids::uuid(),
        state: String::new(),
        next: link::local(next.unwrap_or_default()).to_owned(),
    };
    let request = json!({
        "AuthMethodName": pending.method,
        "RedirectURI": pending.redirect_uri,
        "ClientNonce": pending.client_nonce(cx),
    });
    let api = cx.api.with_token(None);
    let started =
        api.call(v1::start_oidc().body(&request)).await.map_err(|error| rejected(&error))?;
    // The URL comes from the provider's discovery document.
    let url = Url::parse(&started.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.ok_or_else(|| UiError::invalid("The provider's login URL is not HTTP or HTTPS."))?;
    let state = url.query_pairs().find(|(name, _)| name == "state");
    pending.state = state.map(|(_, state)| state.into_owned()).unwrap_or_default();
    Ok(Outcome::go(url.as_str()).cookie(cookie::set(cx, COOKIE, &pending.encode(), PENDING_SECS)))
}

/// Serves the page to which the provider returns. Without a result, it is Nomad's profile page.
#[expect(clippy::needless_pass_by_value, reason = "the signature of a raw route")]
pub(super) fn callback(cx: Context, _: Parts) -> Ready<Result<Response>> {
    let is_callback = ["code", "error"].iter().any(|name| !cx.query.get(name).is_empty());
    ready(Ok(if is_callback {
        layout::document(&cx, &frame(&cx, "Log in to stead", &callback_body(&cx)))
    } else if cx.session.token.is_some() {
        response::redirect("/ui/profile")
    } else {
        response::redirect("/ui/login")
    }))
}

fn callback_body(cx: &Context) -> Markup {
    let back =
        |next: &str| html! { a.button href=(link::login(next)) { "Back to the login page" } };
    // Without a matching state, the error's text could come from anyone's link.
    let Some(pending) = Pending::of(cx, cx.query.get("state")) else {
        return html! {
            (notice(Tone::Bad, "The login failed", &html! { p { (NOT_PENDING) } }))
            (back(""))
        };
    };
    let error = cx.query.get("error");
    html! {
        @if error.is_empty() {
            form.stack.tight method="post" action="/ui/login/oidc/complete" data-widget="login" data-submit {
                @for name in ["code", "state", "iss"] {
                    input type="hidden" name=(name) value=(cx.query.get(name));
                }
                p.login-progress role="status" { "Logging in…" }
                .form-error role="alert" {}
            }
        } @else {
            (notice(Tone::Bad, &format!("{} refused the login", pending.method), &html! {
                p { (format::capitalize(&format::truncate(cx.query.get("error_description"), 500))) }
                p { code { (format::truncate(error, 100)) } }
                @if error == "invalid_scope" {
                    p { "Remove the scope from " code { "OIDCScopes" } " of the auth method, or add it to the client at the provider." }
                }
            }))
        }
        .stack.tight.login-retry {
            (retry_button(&pending.method, &pending.next))
            (back(&pending.next))
        }
    }
}

pub(super) async fn complete(cx: &Context) -> Result<Outcome> {
    let pending = Pending::of(cx, cx.form.get("state"));
    let pending = pending.ok_or_else(|| UiError::invalid(NOT_PENDING))?;
    let request = json!({
        "AuthMethodName": pending.method,
        "RedirectURI": pending.redirect_uri,
        "ClientNonce": pending.client_nonce(cx),
        "State": pending.state,
        "Code": cx.form.required("code")?,
        "Iss": cx.form.get("iss"),
    });
    let api = cx.api.with_token(None);
    let token =
        api.call(v1::complete_oidc().body(&request)).await.map_err(|error| rejected(&error))?;
    let outcome = start_session(cx, &token.secret_id.into(), &pending.next).await?;
    Ok(outcome.cookie(cookie::set(cx, COOKIE, "", 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_login_matches_only_its_own_state() {
        let pending = Pending { state: "s1".into(), next: "/ui/a;b".into(), ..Pending::default() };
        let cookie = pending.encode();
        assert_eq!(Pending::decode(&cookie, "s1"), Some(pending));
        assert_eq!(Pending::decode(&cookie, "s2"), None);
        assert_eq!(Pending::decode(&Pending::default().encode(), ""), None);
        assert_eq!(Pending::decode("not base64!", "s1"), None);
    }
}
