//! The login page. It renders in every state, because the script reads the CSRF token from it.

use std::net::IpAddr;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_view::{AclToken, AuthMethod};

use super::{READ_TIMEOUT, auth_methods, password};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Icon, Page, Tone, command, field, format, notice};
use crate::session::cookie;
use crate::{assets, link};

/// Maximum number of auth methods that the page offers.
const MAX_METHODS: usize = 32;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let next = link::local(cx.query.get("next"));
    if cx.is_open() {
        let body = html! {
            p.muted { "ACLs are disabled. Everyone who can reach this address has full access." }
            a.button.primary href=(next) { "Continue" }
        };
        return Ok(frame(cx, "No login needed", &body));
    }
    let has_users = tokio::time::timeout(READ_TIMEOUT, cx.ui.sessions.has_users());
    let (methods, current, has_users) =
        futures::join!(auth_methods(cx), current_login(cx), has_users);
    let has_users = has_users.unwrap_or(true);
    let (oidc, jwt): (Vec<_>, Vec<_>) =
        methods.iter().take(MAX_METHODS).partition(|method| method.is_oidc());
    let other_ways = html! {
        section.stack.tight {
            div {
                h2 { "Get a login link" }
                p.muted { "Run this on the server, and open the link that it prints." }
            }
            (command("sudo stead ui"))
        }
        p.login-or { "or" }
        (token_form(&jwt, next, oidc.is_empty() && !has_users))
    };
    let body = html! {
        (link_form(current.as_deref(), next))
        @if let Some(name) = &current {
            .login-current {
                (notice(Tone::Good, "You are logged in", &html! {
                    p { "Your login is " b { (name) } ". " a href=(next) { "Continue" } }
                }))
            }
        }
        @if !oidc.is_empty() {
            (provider_form(&oidc, next))
            p.login-or { "or" }
        }
        @if has_users {
            (password::form(next))
            details.login-other {
                summary { "Lost password, or another way to log in" }
                .stack {
                    section.stack.tight {
                        p.muted { "An Admin can reset your login, or you can run this on the server." }
                        (command("sudo stead user reset NAME"))
                    }
                    (other_ways)
                }
            }
        } @else {
            (other_ways)
        }
    };
    Ok(frame(cx, "Log in to stead", &body))
}

/// Returns a page with one centred panel below the logo.
pub(super) fn frame(cx: &Context, title: &str, body: &Markup) -> Page {
    let label = &cx.ui.settings.label;
    Page::bare("Log in").body(html! {
        .login {
            header {
                img src=(assets::url("icon.svg")) alt="" width="44" height="44";
                h1 { (title) }
                @if !label.is_empty() { span.tag { (label) } }
            }
            .login-panel { (body) }
            @if !cookie::is_https(cx) && !is_loopback(cx.host()) {
                p.login-note { (Icon::ALERT) " This page does not use HTTPS. Log in only through a VPN or a private network." }
            }
        }
    })
}

/// Returns the name of the session's token, or `None` without a login.
async fn current_login(cx: &Context) -> Option<String> {
    cx.session.token.as_ref()?;
    let read = tokio::time::timeout(READ_TIMEOUT, cx.api.call(v1::own_token())).await;
    let token: AclToken = read.ok().and_then(Result::ok).unwrap_or_default();
    Some(if token.name.is_empty() {
        "unnamed".to_owned()
    } else {
        format::truncate(&token.name, 80)
    })
}

/// The widget shows this form if the URL has a one-time token, which the page never contains.
fn link_form(current: Option<&str>, next: &str) -> Markup {
    html! {
        form.login-link.stack.tight method="post" action="/ui/login/link" data-widget="login"
            data-submit[current.is_none()] hidden {
            input type="hidden" name="ott";
            input type="hidden" name="next" value=(next);
            @if let Some(name) = current {
                (notice(Tone::Info, "Replace your current login?", &html! {
                    p { "You are logged in as " b { (name) } ". Use this link only if you created it." }
                    .buttons {
                        button.button.primary name="replace" value="1" { "Use the link" }
                        a.button href=(next) { "Keep my login" }
                    }
                }))
            }
            p.login-progress role="status" { "Logging in…" }
            .form-error role="alert" {}
        }
    }
}

fn provider_form(methods: &[&AuthMethod], next: &str) -> Markup {
    html! {
        form.stack.tight method="post" action="/ui/login/oidc" {
            input type="hidden" name="next" value=(next);
            @for (position, method) in methods.iter().enumerate() {
                button.button.primary[position == 0] name="method" value=(method.name) {
                    span.truncate { "Continue with " (method.name) }
                }
            }
            .form-error role="alert" {}
        }
    }
}

fn token_form(jwt_methods: &[&AuthMethod], next: &str, is_primary: bool) -> Markup {
    let (label, placeholder) = match jwt_methods {
        [] => ("Token", "Secret ID of an ACL token"),
        _ => ("Token or JWT", "Secret ID of an ACL token, or a JWT"),
    };
    let token = html! {
        input type="password" name="token" placeholder=(placeholder) required
            autocomplete="current-password" spellcheck="false";
    };
    let method = html! {
        select name="method" { @for method in jwt_methods { option { (method.name) } } }
    };
    html! {
        form.stack.tight method="post" action="/ui/login" {
            input type="hidden" name="next" value=(next);
            (field(label, &token, ""))
            @if jwt_methods.len() > 1 { (field("Auth method for a JWT", &method, "")) }
            .form-error role="alert" {}
            button.button.primary[is_primary] { "Log in" }
        }
    }
}

/// Returns a button that starts a login with an OIDC provider.
pub(super) fn retry_button(method: &str, next: &str) -> Action {
    Action::new("Try again", "/ui/login/oidc").field("method", method).field("next", next).primary()
}

/// Whether a `Host` header names the browser's own machine, as it does through an SSH tunnel.
fn is_loopback(host: &str) -> bool {
    let url = url::Url::parse(&format!("http://{host}")).ok();
    let name = url.as_ref().and_then(url::Url::host_str).unwrap_or_default();
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    name.rsplit('.').next() == Some("localhost") || address.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_loopback() {
        for host in ["localhost:4646", "a.localhost", "127.0.0.1:1", "[::1]:4646"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["localhost.example", "10.0.0.1:4646", "server", ""] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
