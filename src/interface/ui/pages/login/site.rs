//! Logs the browser in to a route of the ingress, with its session in the UI.
//!
//! The browser returns only to the host of a ticket that a proxy signed. The code is the result of
//! an action, so the session's cookie alone cannot obtain one.

use std::future::{Ready, ready};

use axum::http::request::Parts;
use axum::response::Response;
use maud::html;
use stead_routes::login_message::{CODE_PARAM, Code, Signed as _, Ticket};

use super::form::frame;
use super::require_acls;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::layout;
use crate::link;
use crate::response::{self, Outcome};

/// Time for the browser to take the code to the route.
const CODE_SECS: i64 = 60;

fn ticket(cx: &Context, text: &str) -> Result<Ticket> {
    require_acls(cx)?;
    let key = cx.ui.settings.site_key.signing()?;
    Ticket::verify(&key, text, cx.now / 1_000_000_000).ok_or_else(|| {
        UiError::invalid("This login request is invalid, or has expired.")
            .hint("Open the site again.")
    })
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a raw route")]
pub(super) fn page(cx: Context, _: Parts) -> Ready<Result<Response>> {
    let text = cx.query.get("ticket");
    let login = link::login(&cx.url_with(&[]));
    ready(ticket(&cx, text).map(|ticket| {
        // The anonymous policy may be enough for the UI, but never for a route.
        if cx.session.token.is_none() {
            return response::redirect(&login);
        }
        let body = html! {
            form.stack.tight method="post" action="/ui/login/site" data-widget="login" data-submit {
                input type="hidden" name="ticket" value=(text);
                p.login-progress role="status" { "Logging in…" }
                .form-error role="alert" {}
            }
            .stack.tight.login-retry { a.button href=(login) { "Log in again" } }
        };
        layout::document(&cx, &frame(&cx, &format!("Continue to {}", ticket.authority), &body))
    }))
}

pub(super) fn authorize(cx: &Context) -> Ready<Result<Outcome>> {
    ready(return_url(cx).map(Outcome::go))
}

fn return_url(cx: &Context) -> Result<String> {
    let Ticket { authority, target, state, .. } = ticket(cx, cx.form.get("ticket"))?;
    let key = &cx.ui.settings.site_key;
    let url = format!("https://{authority}{target}");
    let token = key.issue(&authority, &cx.session)?;
    let code = Code { authority, state, token, expires: cx.now / 1_000_000_000 + CODE_SECS };
    Ok(link::with_query(&url, &[(CODE_PARAM, &code.sign(&key.signing()?))]))
}
