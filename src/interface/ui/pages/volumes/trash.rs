//! The trash of all nodes.

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::trash::RETENTION_DAYS;
use stead_view::{TrashEntry, TrashList};

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, Page, Section, Tone, empty, format, notice, paginate, table};
use crate::pages::backups::paragraphs;
use crate::pages::cluster;
use crate::pages::project::wording::plain;
use crate::response::Outcome;
use crate::{api, link};

pub(super) const URL: &str = Section::TRASH.url;
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const NANOS_PER_SEC: i64 = 1_000_000_000;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let response = cx.api.call(v1::trash().json()).await?;
    let in_use = api::decode::<v1::CopiesInUse>(response.clone())?.in_use;
    let TrashList { mut entries, errors } = api::decode(response)?;
    entries.reverse();
    // Putting back needs the same role as deleting.
    let is_allowed = cx.api.may(v1::empty_trash()).await;
    let (shown, pager) = paginate(cx, &entries);
    let head = html! {
        th { "Data" } th.optional { "Node" } th.optional.number { "Size" } th.optional { "Expires" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows = html! { @for entry in shown { (row(entry, is_allowed, cx.now)) } };
    let delete_all = Action::new("Empty the trash", format!("{URL}/empty"))
        .icon(Icon::TRASH)
        .field("all", true)
        .destructive("Empty the trash?", "All entries are deleted. This cannot be undone.")
        .allowed(is_allowed);
    let help = html! { p { "Deleted volumes appear here, and so does the data that a restore, an update or a move replaces." } };
    let progress = progress(cx).await.or(confirmation(cx).await);
    Ok(Page::new(Section::TRASH, "Trash")
        .subtitle(html! { span { "Replaced and deleted data stays for " (RETENTION_DAYS) " days, unless its disk runs short" } })
        .actions(html! { @if !entries.is_empty() { (delete_all) } })
        .refresh(REFRESH_INTERVAL)
        .body(html! {
            @if let Some(progress) = progress { (progress) }
            @if !errors.is_empty() {
                (notice(Tone::Warning, "The list is incomplete", &html! { @for error in &errors { p { (format::capitalize(error)) } } }))
            }
            @if !in_use.is_empty() {
                (notice(Tone::Neutral, "Copies in use", &html! { @for it in &in_use {
                    p { (cluster::name(&it.name)) " on " (cluster::name(&it.node_name)) ": " (format::bytes(it.size_bytes)) ", " (plain(&it.cause)) }
                } }))
            }
            @if entries.is_empty() { (empty(Icon::TRASH, "The trash is empty", &help)) }
            @else { (table("Trash", &head, &rows)) (pager) }
        }))
}

/// Returns the warnings about the other jobs that use the data of an entry.
async fn shared(cx: &Context, id: &str) -> Result<Vec<String>> {
    cx.api.call(v1::plan_trash_restore().given(&[("id", id)])).await
}

/// Names the jobs of a shared entry before it is put back.
async fn confirmation(cx: &Context) -> Option<Markup> {
    let id = Some(cx.query.get("shared")).filter(|id| !id.is_empty())?;
    let warnings = shared(cx, id).await.ok()?;
    let restore = Action::new("Put back for all", format!("{URL}/restore"))
        .field("id", id)
        .field("confirmed", true);
    let body = html! { (paragraphs(&warnings)) .buttons { (restore) } };
    Some(notice(Tone::Warning, "Several apps use this data", &body))
}

/// Describes the operation that the page has started.
async fn progress(cx: &Context) -> Option<Markup> {
    let id = Some(cx.query.get("operation")).filter(|id| !id.is_empty())?;
    let operation = cx.api.call(v1::backup_operation().given(&[("id", id)])).await.ok()?;
    let (tone, title, text) = if operation.is_running() {
        (Tone::Neutral, "Putting the data back", &operation.phase)
    } else if operation.succeeded() {
        (Tone::Good, "The data is back", &operation.summary)
    } else {
        (Tone::Bad, "The data was not put back", &operation.error)
    };
    let lines = [text, &operation.hint].into_iter().chain(&operation.warnings);
    Some(notice(tone, title, &paragraphs(&lines.collect::<Vec<_>>())))
}

fn row(entry: &TrashEntry, is_allowed: bool, now: i64) -> Markup {
    let name = cluster::name(&entry.name);
    let action = |label: &str, verb: &str| {
        Action::new(label, format!("{URL}/{verb}"))
            .field("id", &entry.id)
            .small()
            .allowed(is_allowed)
    };
    let is_deleted = entry.cause == "deletion";
    let restore = action("Put back", "restore").confirm(
        format!("Put back {name}?"),
        if is_deleted { "An app that uses the volume restarts, and its current data goes to the trash. If you deleted the app, add it again afterwards with the same name." } else { "The apps that use it restart, and its current data goes to the trash." },
    );
    let delete = action("Delete", "empty")
        .destructive(format!("Delete this copy of {name}?"), "This cannot be undone.");
    html! {
        tr id={ "trash-" (entry.id) } {
            td.cluster-name {
                strong { (name) }
                small { (format::capitalize(&plain(&entry.cause))) ", " (format::ago(entry.created.saturating_mul(NANOS_PER_SEC), now)) }
            }
            td.optional.cluster-name { (cluster::name(&entry.node_name)) }
            td.optional.number { (format::bytes(entry.size_bytes)) }
            td.optional { (format::time(entry.expires.saturating_mul(NANOS_PER_SEC))) }
            td.end { .buttons { (restore) (delete) } }
        }
    }
}

pub(super) async fn restore(cx: &Context) -> Result<Outcome> {
    let id = cx.form.get("id");
    if !cx.form.flag("confirmed") && shared(cx, id).await.is_ok_and(|it| !it.is_empty()) {
        return Ok(Outcome::done("Nothing was changed yet")
            .then_go(link::with_query(URL, &[("shared", id)])));
    }
    let started = cx.api.call(v1::restore_trash().given(&[("id", id)])).await?;
    let url = link::with_query(URL, &[("operation", started.id.as_str())]);
    Ok(Outcome::done("Started to put the data back").then_go(url))
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    let query = [("id", cx.form.get("id")), ("all", cx.form.get("all"))];
    let deleted = cx.api.call(v1::empty_trash().given(&query)).await?;
    if !deleted.errors.is_empty() {
        return Err(
            UiError::invalid("Some entries were not deleted.").hint(deleted.errors.join("\n"))
        );
    }
    Ok(Outcome::done("Deleted the data permanently"))
}
