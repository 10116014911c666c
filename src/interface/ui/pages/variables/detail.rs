//! A variable's page, the disclosure of one value, and the deletion.

use maud::{Markup, html};
use serde_json::Value;
use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_sys::escape::HclString;

use super::{edit, hide_conflict, managed, readers};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, card_with, command, empty, format, link_button,
    notice,
};
use crate::link;
use crate::pages::cluster;
use crate::response::Outcome;

/// Maximum number of items that a page lists, and that the editor accepts.
pub(super) const MAX_ITEMS: usize = 500;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (namespace, path) = cx.namespaced();
    // Nomad's editor is at `<path>@<namespace>/edit`.
    if let Some(namespace) = namespace.strip_suffix("/edit") {
        return edit::existing(cx, namespace, path).await;
    }
    let page = Page::new(Section::VARIABLES, path);
    let Some(variable) = read(cx, namespace, path).await? else {
        let url =
            link::with_query("/ui/variables/new", &[("path", path), ("namespace", namespace)]);
        let help = html! {
            p { "A task that reads it waits until it exists." }
            .buttons { (link_button(Icon::PLUS, "Create this variable", &url)) }
        };
        return Ok(page.body(empty(Icon::KEY, "This variable does not exist", &help)));
    };
    if let Some(project) = managed::project(cx, &variable).await? {
        let title = format!("This variable belongs to the app “{}”", project.summary.name);
        let text = html! { p { "Change its values in " a href=(managed::url(&project)) { "the app's environment" } "." } };
        return Ok(page.body(html! { (notice(Tone::Neutral, &title, &text)) (items(&variable)) }));
    }
    let readers = readers::card(cx, namespace, path).await?;
    Ok(page
        .badges(html! {
            @if variable.lock.is_some() { (badge(Tone::Warning, "Locked")) }
            (cluster::namespace_tag(namespace))
        })
        .subtitle(html! {
            span { "Changed " (format::ago(variable.modify_time, cx.now)) }
            span { "Created " (format::ago(variable.create_time, cx.now)) }
        })
        .actions(buttons(cx, &variable).await)
        .body(html! {
            @if let Some(lock) = &variable.lock {
                (notice(Tone::Warning, "A program holds the lock of this variable", &html! {
                    p { "Only the holder can change it. The lock expires " (lock.ttl) " after its last renewal." }
                }))
            }
            (items(&variable))
            .columns { (readers) (how_to_read(&variable)) }
        }))
}

/// Reads a variable. It has no items if the token may only list it.
async fn read(cx: &Context, namespace: &str, path: &str) -> Result<Option<Variable>> {
    match cx.api.call(v1::variable(path).namespace(namespace)).await {
        Ok(variable) => Ok(Some(variable)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) if error.is_denied() => {
            let call = v1::variables().given(&[("namespace", namespace), ("prefix", path)]);
            let listed = cx.api.call(call).await?;
            listed.into_iter().find(|it| it.path == path).map(Some).ok_or(error)
        }
        Err(error) => Err(error),
    }
}

async fn buttons(cx: &Context, variable: &Variable) -> Markup {
    let Variable { namespace, path, .. } = variable;
    let may_edit =
        variable.items.is_some() && cx.api.may(v1::put_variable(path).namespace(namespace)).await;
    let delete = Action::new("Delete", "/ui/variables/delete")
        .icon(Icon::TRASH)
        .field("namespace", namespace)
        .field("path", path)
        .field("index", variable.modify_index)
        .destructive(
            format!("Delete the variable {path}?"),
            "Its values cannot be restored. Tasks that read it may restart, or fail to start.",
        )
        .allowed(cx.api.may(v1::delete_variable(path).namespace(namespace)).await);
    html! {
        @if variable.lock.is_none() {
            @if may_edit { (link_button(Icon::EDIT, "Edit", &format!("{}/edit", link::variable(namespace, path)))) }
            (delete)
        }
    }
}

/// Returns the query string that names one version of a variable's items.
pub(super) fn source(variable: &Variable) -> String {
    let version = variable.modify_time.to_string();
    let fields =
        [("namespace", &variable.namespace), ("path", &variable.path), ("version", &version)];
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

fn items(variable: &Variable) -> Markup {
    let Some(items) = &variable.items else {
        return card(
            "Items",
            &html! { p.muted { "You may list this variable, but not read it." } },
        );
    };
    let source = source(variable);
    // A new version replaces the element, and so hides the values again.
    let list = html! {
        ul.rows.variable-items data-widget="variables" data-keep=(source) {
            @for (position, key) in managed::shown_keys(variable).take(MAX_ITEMS) {
                @let key = format::truncate(key, 200);
                li data-item=(position) {
                    strong.mono { (key) }
                    pre.variable-value { span.muted role="img" aria-label="Hidden" { "••••••••••••" } }
                    .buttons {
                        button.button.quiet.small type="button" data-do="toggle" aria-pressed="false"
                            aria-label={ "Show " (key) } title="Show or hide" { (Icon::EYE) }
                        button.button.quiet.small type="button" data-do="copy" aria-label={ "Copy " (key) } title="Copy" { (Icon::COPY) }
                    }
                }
            }
            @if items.0.is_empty() { li.muted { "No items." } }
        }
        @if items.0.len() > MAX_ITEMS {
            p.muted { "Run " code { "stead var get" } " to see the other " (items.0.len() - MAX_ITEMS) " items." }
        }
    };
    card_with(
        "Items",
        &html! { small.muted { "A value is sent to this browser only when you request it" } },
        &list,
    )
}

fn how_to_read(variable: &Variable) -> Markup {
    let is_name = |key: &&String| {
        key.starts_with(|first: char| first.is_ascii_alphabetic())
            && key.len() <= 40
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    let key = managed::shown_keys(variable).map(|(_, key)| key).find(is_name);
    let (key, path) = (key.map_or("key", String::as_str), HclString(&variable.path));
    let text = format!(
        "# In the task\nsecret \"app\" {{\n  provider = \"nomad\"\n  path     = {path}\n}}\n\n\
         env {{\n  {} = \"${{secret.app.{key}}}\"\n}}",
        key.to_uppercase()
    );
    card("Use it in a job", &command(&text))
}

/// Returns one value as a JSON string, because HTML cannot hold every character.
pub(super) async fn reveal(cx: &Context) -> Result<Outcome> {
    let namespace = cx.form.required("namespace")?;
    let call = v1::variable(cx.form.required("path")?).namespace(namespace);
    let variable = cx.api.call(call.query(link::SHOWN)).await?;
    let is_current = variable.modify_time == cx.form.number::<i64>("version")?;
    let value = variable.items.unwrap_or_default().0.into_values().nth(cx.form.number("item")?);
    let value = value.filter(|_| is_current).ok_or_else(|| {
        UiError::invalid("The variable has changed since this page was loaded.")
            .hint("Reload the page.")
    })?;
    Ok(Outcome::show(html! { (Value::from(value).to_string()) }))
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    let path = cx.form.required("path")?;
    let call = v1::delete_variable(path)
        .namespace(cx.form.required("namespace")?)
        .given(&[("cas", cx.form.required("index")?)]);
    let deleted = cx.api.call(call).await;
    deleted.map_err(|error| {
        hide_conflict(error, "The variable was just changed or locked, so it was not deleted.")
    })?;
    Ok(Outcome::done(format!("Deleted the variable {path}.")).then_go("/ui/variables"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_has_keys_but_no_values() {
        let json = serde_json::json!({ "Path": "a", "Items": { "password": "hunter2" } });
        let variable: Variable = crate::api::decode(json).unwrap();
        for markup in [items(&variable), how_to_read(&variable), edit::rows(&variable)] {
            assert!(markup.0.contains("password") && !markup.0.contains("hunter2"), "{markup:?}");
        }
    }
}
