//! The tables of the backups page.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_view::{BackupItem, BackupOperation};

use super::{cluster, nanos, sentence};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Tone, badge, card, format, table};
use crate::pages::settings_form;
use crate::response::Outcome;

const MAX_ITEMS: usize = 200;
const MAX_OPERATIONS: usize = 20;
const MAX_WARNINGS: usize = 3;

fn name(item: &BackupItem) -> Markup {
    html! {
        td.cluster-name {
            @if item.kind == "jobs" { "Settings of the apps" } @else { (cluster::name(item.label())) }
            (cluster::namespace_tag(&item.namespace))
            @if item.kind == "dump" { " " span.tag { "dump" } }
            @if item.is_saved() && !item.reason.is_empty() { small { (sentence(&item.reason)) } }
        }
        td.optional.cluster-name { (cluster::name(&item.node_name)) }
        td.optional.cluster-name { (cluster::name(&item.jobs.join(", "))) }
    }
}

/// Returns a card with one row per item, or nothing without items.
fn items_card(
    title: &str,
    items: &[&BackupItem],
    head: &Markup,
    cells: impl Fn(&BackupItem) -> Markup,
) -> Markup {
    let head = html! { th { "Name" } th.optional { "Node" } th.optional { "Apps" } (head) };
    let rows =
        html! { @for item in items.iter().take(MAX_ITEMS) { tr { (name(item)) (cells(item)) } } };
    let body = html! {
        (table(title, &head, &rows))
        @if items.len() > MAX_ITEMS {
            p.muted { (items.len() - MAX_ITEMS) " more are on the Data tabs of their apps." }
        }
    };
    html! { @if !items.is_empty() { (card(title, &body)) } }
}

pub(super) fn covered(items: &[BackupItem]) -> Markup {
    let saved: Vec<&BackupItem> = items.iter().filter(|item| item.is_saved()).collect();
    items_card(
        "Covered",
        &saved,
        &html! { th.optional { "Method" } th.number { "Size" } },
        |item| {
            html! {
                td.optional { (format::capitalize(&item.method)) }
                td.number { (format::bytes(item.size_bytes)) }
            }
        },
    )
}

pub(super) fn missing(items: &[BackupItem], is_admin: bool) -> Markup {
    let missing: Vec<&BackupItem> = items.iter().filter(|item| !item.is_saved()).collect();
    items_card("Not covered", &missing, &html! { th { "Reason" } }, |item| {
        html! {
            td.cluster-name {
                (badge(Tone::of(&item.status), &format::capitalize(&item.status)))
                small { (sentence(&item.reason)) }
                @if is_admin && item.is_data() && item.status == "failed" { (accept_button(item)) }
            }
        }
    })
}

fn accept_button(item: &BackupItem) -> Action {
    let effect = "Do this only if the data or its disk is gone for good. Later backups count as \
                  good, and the earlier copies expire.";
    Action::new("Accept the change", "/ui/backups/accept")
        .field("name", &item.name)
        .field("namespace", &item.namespace)
        .field("node", &item.node_name)
        .destructive(format!("Accept {} as it is now?", cluster::name(&item.name)), effect)
        .small()
}

pub(super) async fn accept(cx: &Context) -> Result<Outcome> {
    let [name, namespace, node] = ["name", "namespace", "node"].map(|it| cx.form.get(it));
    let body = json!({ "Names": [name], "Namespace": namespace, "Node": node });
    cx.api.call(v1::accept_loss().body(&body)).await.map_err(settings_form::plain)?;
    Ok(Outcome::done("Accepted. It applies from the next backup."))
}

fn result(operation: &BackupOperation) -> Markup {
    let tone = match operation.status.as_str() {
        BackupOperation::SUCCEEDED => Tone::Good,
        BackupOperation::PARTIAL => Tone::Warning,
        BackupOperation::FAILED => Tone::Bad,
        _ => Tone::Neutral,
    };
    let text = if operation.error.is_empty() { &operation.summary } else { &operation.error };
    html! {
        (badge(tone, &format::capitalize(&operation.status)))
        small { (sentence(text)) }
        @for warning in operation.warnings.iter().take(MAX_WARNINGS) { small { (sentence(warning)) } }
    }
}

pub(super) fn history(operations: &[BackupOperation], now: i64) -> Markup {
    let head = html! { th { "Operation" } th { "Result" } th.optional { "Started" } th.optional.number { "Duration" } };
    let rows = html! {
        @for it in operations.iter().take(MAX_OPERATIONS) {
            tr id={ "operation-" (it.id) } {
                td.cluster-name {
                    (format::capitalize(&it.kind))
                    @if it.scheduled { " " span.tag { "scheduled" } }
                    small { (cluster::mono(&it.id)) }
                }
                td.cluster-name { (result(it)) }
                td.optional { (format::ago(nanos(it.started), now)) }
                td.optional.number { (format::duration(nanos(it.finished.saturating_sub(it.started)))) }
            }
        }
    };
    html! { @if !operations.is_empty() { (card("History", &table("History", &head, &rows))) } }
}
