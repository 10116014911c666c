//! Variables. Pages and their live updates contain keys, but never values: the script requests one
//! value at a time with a POST.

mod detail;
mod edit;
pub(super) mod items;
mod managed;
mod readers;

use axum::http::StatusCode;
use maud::{Markup, html};
use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_model::acl::Permission;
use stead_sys::sort::Order as _;

use super::cluster;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Page, Section, Tone, badge, empty, format, paginate, search_box, table};
use crate::link;
use crate::route::{Route, action, page, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("variables", list),
    page!("variables/new", edit::new),
    page!("variables/var/**", detail::page),
    action!("variables/reveal", detail::reveal),
    action!("variables/save", edit::save),
    action!("variables/delete", detail::delete),
    // Nomad's page of a folder.
    redirect!("variables/path/**", |cx| link::with_query("/ui/variables", &[("q", cx.param(0))])),
];

/// Replaces the error of a failed check-and-set, whose text is the variable with its values.
fn hide_conflict(error: UiError, message: &str) -> UiError {
    if error.status == StatusCode::CONFLICT { UiError::invalid(message) } else { error }
}

async fn list(cx: &Context) -> Result<Page> {
    let mut variables = cx.api.call(v1::variables().namespace("*")).await?;
    let create = html! {
        @if !edit::writable_namespaces(cx).await?.is_empty() {
            a.button.primary href="/ui/variables/new" { (Icon::PLUS) "Create a variable" }
        }
    };
    let page = Page::new(Section::VARIABLES, "Variables")
        .subtitle(html! { span { "Passwords and settings for your jobs, encrypted at rest" } });
    if variables.is_empty() {
        if !cx.allows(Permission::SomeVariable) {
            let error = UiError::new(StatusCode::FORBIDDEN, "Permission denied");
            return Err(error.hint("Variables need the Operator role."));
        }
        let help = html! {
            p { "Keep secrets out of job files. A job can read the variable " code { "nomad/jobs/<job>" } " without any further setup." }
            .buttons { (create) }
        };
        return Ok(page.body(empty(Icon::KEY, "No variables yet", &help)));
    }
    variables.retain(|it| cluster::is_match(cx, [&it.path, &it.namespace]));
    variables.order_by(|a, b| a.path.cmp(&b.path));
    let (shown, pager) = paginate(cx, &variables);
    let head = html! { th { "Path" } th.optional { "Namespace" } th { "Changed" } };
    let rows = html! { @for variable in shown { (row(cx, variable)) } };
    Ok(page.actions(create).body(html! {
        form.toolbar data-filter { (search_box(cx, "Search paths")) }
        @if shown.is_empty() { (cluster::no_match("variables")) } @else { (table("Variables", &head, &rows)) (pager) }
    }))
}

fn row(cx: &Context, variable: &Variable) -> Markup {
    let url = link::variable(&variable.namespace, &variable.path);
    let (folder, name) = variable.path.split_at(variable.path.rfind('/').map_or(0, |at| at + 1));
    html! {
        tr id=(url) {
            td.cluster-name {
                a.row-link href=(url) { span.variable-folder { (folder) } (name) }
                @if variable.lock.is_some() { " " (badge(Tone::Warning, "Locked")) }
            }
            td.optional.muted.cluster-name { (cluster::name(&variable.namespace)) }
            td.muted { (format::ago(variable.modify_time, cx.now)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_does_not_show_values() {
        let conflict = UiError::new(StatusCode::CONFLICT, r#"{"Items":{"a":"secret"}}"#);
        assert_eq!(hide_conflict(conflict, "Changed."), UiError::invalid("Changed."));
    }
}
