//! Buttons and forms that change something.
//!
//! The script sends every `form[method=post]` with the CSRF token, and applies the `Outcome`. An
//! error appears in the form's `.form-error` element or as a toast, and the input is kept.

use maud::{Markup, Render, html};

use super::Icon;

const NOT_ALLOWED: &str = "Your role does not allow this";

/// A button that posts to an action route.
#[derive(Debug, Clone)]
pub(crate) struct Action {
    label: String,
    url: String,
    icon: Option<Icon>,
    classes: Vec<&'static str>,
    fields: Vec<(&'static str, String)>,
    /// Title and text of the confirmation.
    confirm: Option<(String, String)>,
    target: Option<String>,
    is_allowed: bool,
    has_label: bool,
}

impl Action {
    pub(crate) fn new(label: impl Into<String>, url: impl Into<String>) -> Self {
        Self {
            label: label.into(),
            url: url.into(),
            icon: None,
            classes: vec!["button"],
            fields: Vec::new(),
            confirm: None,
            target: None,
            is_allowed: true,
            has_label: true,
        }
    }

    fn class(mut self, class: &'static str) -> Self {
        self.classes.push(class);
        self
    }

    pub(crate) fn icon(self, icon: Icon) -> Self {
        Self { icon: Some(icon), ..self }
    }

    /// Shows only the icon. The label becomes the tooltip.
    pub(crate) fn icon_only(self) -> Self {
        Self { has_label: false, ..self }
    }

    pub(crate) fn primary(self) -> Self {
        self.class("primary")
    }

    /// Removes the border.
    pub(crate) fn quiet(self) -> Self {
        self.class("quiet")
    }

    /// Uses the size for table rows.
    pub(crate) fn small(self) -> Self {
        self.class("small")
    }

    /// Asks for confirmation. `title` is a question, and `text` states the consequence.
    pub(crate) fn confirm(self, title: impl Into<String>, text: impl Into<String>) -> Self {
        Self { confirm: Some((title.into(), text.into())), ..self }
    }

    /// Like [`Self::confirm`], and styles the button as destructive.
    pub(crate) fn destructive(self, title: impl Into<String>, text: impl Into<String>) -> Self {
        self.class("danger").confirm(title, text)
    }

    pub(crate) fn field(mut self, name: &'static str, value: impl std::fmt::Display) -> Self {
        self.fields.push((name, value.to_string()));
        self
    }

    /// Sets the ID of the `data-keep` element that receives an `Outcome::show`.
    pub(crate) fn target(self, id: impl Into<String>) -> Self {
        Self { target: Some(id.into()), ..self }
    }

    /// Disables the button if the token lacks the permission.
    pub(crate) fn allowed(self, is_allowed: bool) -> Self {
        Self { is_allowed, ..self }
    }
}

impl Render for Action {
    fn render(&self) -> Markup {
        let hidden_label = (!self.has_label).then_some(self.label.as_str());
        let tooltip = if self.is_allowed { hidden_label } else { Some(NOT_ALLOWED) };
        html! {
            form.action method="post" action=(self.url) data-target=[&self.target] {
                @for (name, value) in &self.fields { input type="hidden" name=(name) value=(value); }
                button class=(self.classes.join(" ")) disabled[!self.is_allowed]
                    title=[tooltip] aria-label=[hidden_label]
                    data-confirm=[self.confirm.as_ref().map(|(title, _)| title)]
                    data-confirm-text=[self.confirm.as_ref().map(|(_, text)| text)] {
                    @if let Some(icon) = self.icon { (icon) }
                    @if self.has_label { (self.label) }
                }
            }
        }
    }
}

/// Returns a button that opens the [`dialog`] with this ID.
pub(crate) fn open_dialog(id: &str, icon: Icon, label: &str, is_allowed: bool) -> Markup {
    html! {
        button.button type="button" data-open=(id) disabled[!is_allowed]
            title=[(!is_allowed).then_some(NOT_ALLOWED)] { (icon) (label) }
    }
}

/// Returns a dialog with `fields`, submitted by `action`. Live updates pause for an open dialog.
pub(crate) fn dialog(id: &str, title: &str, fields: &Markup, action: &Action) -> Markup {
    let style = if action.classes.contains(&"danger") { "danger solid" } else { "primary" };
    html! {
        dialog.dialog id=(id) aria-label=(title) {
            form method="post" action=(action.url) data-target=[&action.target] {
                h2 { (title) }
                @if let Some((_, text)) = &action.confirm { p { (text) } }
                @for (name, value) in &action.fields { input type="hidden" name=(name) value=(value); }
                (fields)
                .form-error role="alert" data-keep {}
                .buttons {
                    button.button type="button" data-close { "Cancel" }
                    button.button.(style) { (action.label) }
                }
            }
        }
    }
}

/// Labels an input, a select or a text area. `help` may be empty.
pub(crate) fn field(label: &str, input: &Markup, help: &str) -> Markup {
    html! {
        .field {
            label { span { (label) } (input) }
            @if !help.is_empty() { small { (help) } }
        }
    }
}
