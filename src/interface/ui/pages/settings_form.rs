//! Parts that the forms of backups and alerts share.

use maud::{Markup, html};
use stead_model::acl::Permission;

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{field, format};

/// Commands in the API's hints, and the controls that do the same.
const CONTROLS: [(&str, &str); 10] = [
    ("run `stead backup run`", "choose “Back up now”"),
    ("run `stead backup check`", "choose “Check now”"),
    ("run `stead backup repair`", "choose “Repair”"),
    ("run `stead backup cancel`", "cancel it"),
    ("run `stead backup init` again", "edit the target"),
    ("run `stead backup init`", "set up a target on the Backups page"),
    ("run `stead backup prune`", "choose “Prune”"),
    ("run `stead backup disable`", "choose “Turn off”"),
    ("run `stead backup list`", "choose another backup"),
    ("choose another -name, or pass -replace", "choose another name, or remove it first"),
];

pub(super) fn require_admin(cx: &Context) -> Result<()> {
    if cx.allows(Permission::Management) {
        return Ok(());
    }
    let error = UiError::new(axum::http::StatusCode::FORBIDDEN, "Permission denied");
    Err(error.hint("Only an Admin can change these settings."))
}

pub(super) fn name_controls(text: &str) -> String {
    CONTROLS.iter().fold(text.to_owned(), |text, (command, control)| text.replace(command, control))
}

/// Rewrites an error of the API as sentences, without its advice for the command line.
pub(super) fn plain(error: UiError) -> UiError {
    let text = name_controls(&error.message);
    let is_for_cli = |part: &str| part.split(' ').any(|it| it.starts_with('-') || it == "`stead");
    let parts = text.split("; ").enumerate().filter(|(at, part)| *at == 0 || !is_for_cli(part));
    let lines: Vec<String> =
        parts.map(|(_, it)| format::capitalize(it.trim_start_matches("hint: "))).collect();
    UiError { message: lines.join("\n"), ..error }
}

pub(super) fn required(label: &str, name: &str, value: &str, help: &str) -> Markup {
    let input = html! { input name=(name) value=(value) required autocomplete="off" autocapitalize="off" spellcheck="false"; };
    field(label, &input, help)
}

pub(super) fn optional(label: &str, name: &str, value: &str, help: &str) -> Markup {
    let input = html! { input name=(name) value=(value) autocomplete="off" autocapitalize="off" spellcheck="false"; };
    field(label, &input, help)
}

/// Returns the field `secret`. The browser must not fill in the user's own password.
pub(super) fn secret(label: &str, help: &str) -> Markup {
    field(label, &html! { input type="password" name="secret" autocomplete="new-password"; }, help)
}

pub(super) fn lines(label: &str, name: &str, value: &str, help: &str) -> Markup {
    let input = html! { textarea.mono name=(name) rows="3" autocomplete="off" spellcheck="false" { (value) } };
    field(label, &input, help)
}

pub(super) fn certificates(value: &str) -> Markup {
    lines(
        "CA certificate",
        "ca",
        value,
        "In PEM format. Only for a server with a private or self-signed certificate.",
    )
}

/// Returns fields that are collapsed at first.
pub(super) fn more(title: &str, fields: &Markup) -> Markup {
    html! { details.settings-more { summary { (title) } .stack.tight { (fields) } } }
}
