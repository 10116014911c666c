//! Login with a name and a password, and the page of a one-time link that sets them.

use std::future::{Ready, ready};

use maud::{Markup, html};
use stead_view::account::{Credential, MAX_NAME_CHARS, MIN_PASSWORD_CHARS};

use super::form::frame;
use super::require_acls;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Page, field, format};
use crate::link;
use crate::response::Outcome;

/// Words an error of the servers as a sentence.
pub(in crate::pages) fn sentence(error: UiError) -> UiError {
    let message = format!("{}.", format::capitalize(error.message.trim_end_matches('.')));
    UiError { message, ..error }
}

pub(in crate::pages) fn current_password(label: &str) -> Markup {
    field(
        label,
        &html! { input type="password" name="password" required autocomplete="current-password"; },
        "",
    )
}

pub(in crate::pages) fn new_password(label: &str) -> Markup {
    let input = html! {
        input type="password" name="new-password" required minlength=(MIN_PASSWORD_CHARS) autocomplete="new-password";
    };
    field(label, &input, &format!("At least {MIN_PASSWORD_CHARS} characters."))
}

pub(in crate::pages) fn code_field(help: &str) -> Markup {
    let input = html! {
        input name="code" required maxlength="40" autocomplete="one-time-code" autocapitalize="none"
            spellcheck="false" data-widget="login";
    };
    field("Code", &input, help)
}

/// `fixed` is empty if the user types the name.
fn name_field(fixed: &str, help: &str) -> Markup {
    let input = html! {
        input name="name" value=(fixed) readonly[!fixed.is_empty()] autofocus[fixed.is_empty()] required
            maxlength=(MAX_NAME_CHARS) autocomplete="username" autocapitalize="none" spellcheck="false";
    };
    field("Name", &input, if fixed.is_empty() { help } else { "" })
}

pub(super) fn form(next: &str) -> Markup {
    html! {
        form.stack.tight method="post" action="/ui/login/password" data-target="login-code" {
            input type="hidden" name="next" value=(next);
            (name_field("", ""))
            (current_password("Password"))
            div id="login-code" {}
            .form-error role="alert" {}
            button.button.primary { "Log in" }
        }
    }
}

pub(super) async fn log_in(cx: &Context) -> Result<Outcome> {
    let credential = Credential::Password {
        name: cx.form.required("name")?.to_owned(),
        password: cx.form.get("password").to_owned().into(),
        code: cx.form.get("code").to_owned().into(),
    };
    start(cx, credential).await
}

/// The widget copies the link's secret from the URL's fragment into the form.
pub(super) fn welcome(cx: &Context) -> Ready<Result<Page>> {
    let (title, button, name) = match cx.query.get("reset") {
        "" => ("Welcome to stead", "Create account", cx.query.get("name")),
        name => ("Set a new password", "Set password", name),
    };
    let body = html! {
        form.stack.tight method="post" action="/ui/login/welcome" data-widget="login" {
            input type="hidden" name="link";
            @if cx.session.token.is_some() { p.muted { "This replaces your current login in this browser." } }
            (name_field(&format::truncate(name, MAX_NAME_CHARS), "For logging in, such as anna or anna@example.com."))
            (new_password("Password"))
            .form-error role="alert" {}
            button.button.primary disabled { (button) }
        }
        p.login-note { "This link works once. " a href="/ui/login" { "Log in" } " if you have used it." }
    };
    ready(Ok(frame(cx, title, &body)))
}

pub(super) async fn accept(cx: &Context) -> Result<Outcome> {
    let credential = Credential::Link {
        link: cx.form.get("link").to_owned().into(),
        name: cx.form.required("name")?.to_owned(),
        password: cx.form.get("new-password").to_owned().into(),
    };
    start(cx, credential).await
}

async fn start(cx: &Context, credential: Credential) -> Result<Outcome> {
    require_acls(cx)?;
    match cx.ui.sessions.start(cx, credential).await {
        Ok(Some(login)) => Ok(Outcome::go(link::local(cx.form.get("next"))).login(login)),
        Ok(None) => {
            Ok(Outcome::show(code_field("From your authenticator app, or a recovery code.")))
        }
        // The cause may name the servers, and the caller has not logged in.
        Err(error) if error.status.is_server_error() => {
            tracing::warn!(%error, "failed to log a user in");
            Err(UiError::invalid("The servers cannot accept a login now.")
                .hint("They may have no leader, or a full disk. Try again, or run “sudo stead doctor” on a server."))
        }
        Err(error) => Err(sentence(error)),
    }
}
