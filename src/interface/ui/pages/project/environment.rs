//! The tab "Environment". The page has the names only: the script requests one value at a time.

use std::collections::BTreeSet;

use maud::{Markup, html};
use serde_json::Value;
use stead_compose::calls;
use stead_compose::record::{Edit, View};

use super::change::{self, Change};
use super::{frame, may_edit, read_to_edit, read_version, url};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Page, Tone, card, editor, empty, format, notice};
use crate::link;
use crate::pages::editor::form::{output, plan_button};
use crate::pages::variables::items::edited_value;
use crate::params::Params;
use crate::response::Outcome;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (view, page) = frame(cx, "Environment").await?;
    let names = &view.definition.values.0;
    Ok(page.fixed().body(html! {
        (missing(&view, &Markup::default()))
        @if may_edit(cx, &view) { (form(cx, &view)) } @else {
            (card("Values", &html! {
                p.muted { @if names.is_empty() { "The app has no values." } @else { "You may see the names, but not change the values." } }
                @if !names.is_empty() { ul.rows { @for name in names.keys() { li.mono { (format::truncate(name, 200)) } } } }
            }))
        }
    }))
}

/// Returns a warning if the files refer to names without a value. `remedy` follows its text.
pub(super) fn missing(view: &View, remedy: &Markup) -> Markup {
    let names: Vec<&str> = view.missing_values.iter().map(String::as_str).collect();
    let text = html! {
        p { "The Compose file gets an empty text for " code { (format::truncate(&names.join(", "), 400)) } ". " (remedy) }
    };
    html! { @if !names.is_empty() { (notice(Tone::Warning, &format::count(names.len(), "missing value"), &text)) } }
}

fn form(cx: &Context, view: &View) -> Markup {
    let (names, version) = (&view.definition.values.0, view.summary.version.number);
    let rows = html! {
        p.muted { "The Compose file uses a value as " code { "${NAME}" } ", or all of them with " code { "env_file: .env" } ". They are stored encrypted." }
        .stack.tight data-widget="variables" data-keep={ "opened=" (version) } data-reveal=(url(cx, "/environment/reveal")) {
            @if !names.is_empty() {
                .toolbar {
                    label.search {
                        (Icon::SEARCH)
                        input type="search" placeholder="Search values" aria-label="Search values" autocomplete="off";
                    }
                    button.button type="button" data-do="load-all" { (Icon::EYE) "Show all" }
                }
            }
            ul.variable-rows.project-values {
                @for name in &view.missing_values { (new_row(name)) }
                @for name in names.keys() { (stored_row(name)) }
                @if names.is_empty() && view.missing_values.is_empty() { (new_row("")) }
            }
            template { (new_row("")) }
            .buttons { button.button.small type="button" data-do="add" { (Icon::PLUS) "Add a value" } }
        }
    };
    let help = html! { p { "A value that you do not touch stays as it is." } };
    html! {
        form #edit.run method="post" action=(url(cx, "/environment")) data-target="plan" data-guard data-widget="run" {
            .stack.tight {
                input type="hidden" name="opened" value=(version);
                (card("Values", &rows))
                details.run-variables {
                    summary { "Paste a .env file " span.muted { "adds and replaces values, and deletes none" } }
                    (editor("env", "Values of .env", ""))
                }
                .toolbar.in-reach { (plan_button(true)) }
            }
            (output(true, &Markup::default(), &empty(Icon::EYE, "Plan shows what would change", &help)))
        }
    }
}

fn value_area(name: &str, is_hidden: bool) -> Markup {
    html! {
        input type="hidden" name="hidden" value=[is_hidden.then_some("1")];
        textarea.mono name="value" aria-label={ "Value" @if !name.is_empty() { " of " (name) } } placeholder="Value"
            rows="1" hidden[is_hidden] autocomplete="off" autocapitalize="off" autocorrect="off" spellcheck="false" {}
    }
}

fn stored_row(name: &str) -> Markup {
    html! {
        li data-item=(name) {
            input type="hidden" name="key" value=(name);
            strong.mono { (format::truncate(name, 200)) }
            div {
                button.button.variable-unchanged type="button" data-do="load" aria-label={ "Show and edit " (name) } { (Icon::EYE) "Show and edit" }
                (value_area(name, true))
            }
            label.check.muted { input type="checkbox" name="delete" value=(name) aria-label={ "Delete " (name) }; "Delete" }
        }
    }
}

fn new_row(name: &str) -> Markup {
    html! {
        li {
            input.mono type="text" name="key" value=(name) aria-label="Name" placeholder="NAME" autocomplete="off"
                autocapitalize="off" spellcheck="false";
            div { (value_area(name, false)) }
            button.button.quiet type="button" data-do="remove" aria-label="Remove this row" title="Remove" { (Icon::CLOSE) }
        }
    }
}

/// Returns one value as a JSON string, because HTML cannot hold every character.
pub(super) async fn reveal(cx: &Context) -> Result<Outcome> {
    let version = cx.form.number::<u64>("opened")?.to_string();
    let call = cx.at(calls::project).with("version", &version).query(link::SHOWN);
    let mut view = cx.api.call(call).await?;
    let value = view.definition.values.0.remove(cx.form.get("item"));
    let value = value.ok_or_else(|| UiError::not_found("The app has no such value."))?;
    Ok(Outcome::show(html! { (Value::from(value).to_string()) }))
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let view = read_to_edit(cx).await?;
    let opened = read_version(cx, cx.form.number("opened")?, true).await?;
    let edit = from_form(&cx.form, &opened)?;
    if let Some(refusal) = change::refusal(cx, &view, &edit).await? {
        return Ok(refusal);
    }
    let (project, details) = (&view.summary, Markup::default());
    Change { project, edit, editors: &[(".env", "env")], details, next: "" }.submit(cx).await
}

/// Returns what the user has changed. Only the field `delete` deletes a value; a missing row does not.
fn from_form(form: &Params, opened: &View) -> Result<Edit> {
    let mut edit = Edit {
        dotenv: form.get("env").replace("\r\n", "\n").into(),
        delete_values: form.all("delete").map(str::to_owned).collect(),
        note: "Edited the environment".to_owned(),
        ..Edit::default()
    };
    let mut seen = BTreeSet::new();
    for ((name, value), hidden) in form.all("key").zip(form.all("value")).zip(form.all("hidden")) {
        let name = name.trim();
        if value.is_empty() && (name.is_empty() || opened.missing_values.contains(name)) {
            continue;
        }
        if name.is_empty() {
            return Err(UiError::invalid("Every value needs a name."));
        }
        if !seen.insert(name) {
            let name = format::truncate(name, 80);
            return Err(UiError::invalid(format!("The name “{name}” is used twice.")));
        }
        let old = opened.definition.values.0.get(name);
        let new = edited_value(old.map_or("", String::as_str), value);
        if hidden.is_empty() && old != Some(&new) && !edit.delete_values.contains(name) {
            edit.set_values.0.insert(name.to_owned(), new);
        }
    }
    Ok(edit)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn edit(form: &str) -> Result<Edit> {
        let values = json!({ "A": "1", "B": "x\r\ny", "C": "3" });
        let view = json!({ "Definition": { "Values": values }, "MissingValues": ["M"] });
        from_form(&Params::parse(form.as_bytes())?, &serde_json::from_value(view).unwrap())
    }

    #[test]
    fn hidden_shown_absent_and_missing_values_are_not_written() {
        let form = "key=A&hidden=1&value=&key=B&hidden=&value=x%0Ay&key=M&hidden=&value=";
        let edit = edit(form).unwrap();
        assert!(edit.set_values.0.is_empty() && edit.delete_values.is_empty());
    }

    #[test]
    fn values_are_emptied_added_and_deleted() {
        let form = "key=A&hidden=&value=&key=N&hidden=&value=n&key=C&hidden=&value=4&delete=C";
        let edit = edit(form).unwrap();
        assert_eq!(
            json!([edit.set_values, edit.delete_values]),
            json!([{ "A": "", "N": "n" }, ["C"]])
        );
    }

    #[test]
    fn a_name_is_required_and_unique() {
        assert!(edit("key=&hidden=&value=1").is_err());
        assert!(edit("key=A&hidden=1&value=&key=A&hidden=&value=2").is_err());
    }
}
