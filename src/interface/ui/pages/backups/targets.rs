//! The targets of backups, with the remedy for one that is damaged or full.

use maud::{Markup, html};
use stead_api_client::{Call, v1};
use stead_view::BackupTarget;

use super::{cluster, nanos};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Tone, badge, card_with, format, table};
use crate::link;
use crate::response::Outcome;

/// Names of the targets that the UI adds.
const FURTHER_NAMES: [&str; 3] = ["second", "third", "fourth"];

pub(super) async fn list(cx: &Context, targets: &[BackupTarget]) -> Markup {
    let may_change = cx.api.may(v1::repair_backups()).await;
    let head = html! { th { "Target" } th { "Status" } th.optional { "Last complete backup" } th.optional { "Keeps" } th.end { span.visually-hidden { "Actions" } } };
    let rows = html! {
        @for it in targets {
            tr id={ "target-" (it.name) } {
                td.cluster-name {
                    (it.name) @if it.append_only { " " span.tag { "append-only" } }
                    small { (cluster::mono(&it.config.target)) }
                    @if targets.len() > 1 {
                        small { a href=(link::with_query("/ui/backups", &[("restore", "1"), ("from", &it.name)])) { "Restore from " (it.name) } }
                    }
                }
                td.cluster-name { (health(it, may_change)) }
                td.optional {
                    @if let Some(last) = &it.last_success { (format::ago(nanos(last.finished), cx.now)) } @else { "None" }
                }
                td.optional { (format::capitalize(&it.config.retention())) }
                td.end { @if may_change { (buttons(&it.name)) } }
            }
        }
    };
    let body = html! {
        (table("Targets", &head, &rows))
        @if targets.iter().any(|it| it.append_only) {
            p.muted {
                "For an append-only target, " code { "stead backup prune" } " and "
                code { "stead backup repair" } " need credentials that can delete."
            }
        }
    };
    let free = FURTHER_NAMES.into_iter().find(|name| targets.iter().all(|it| it.name != *name));
    let free = free.filter(|_| may_change && targets.len() <= FURTHER_NAMES.len());
    let add = html! { @if let Some(name) = free { a.button.small href=(form_url(name)) { "Add a target" } } };
    html! { @if !targets.is_empty() { (card_with("Targets", &add, &body)) } }
}

fn form_url(name: &str) -> String {
    link::with_query(super::setup::URL, &[("target", name)])
}

fn buttons(name: &str) -> Markup {
    let effect = "It gets no further backups. Its existing ones stay, and need their recovery key.";
    let remove = Action::new("Remove", "/ui/backups/remove")
        .field("target", name)
        .destructive(format!("Remove the target {name}?"), effect);
    html! {
        a.button.small href=(form_url(name)) aria-label={ "Edit " (name) } { "Edit" }
        @if name != "main" { " " (remove.small()) }
    }
}

fn health(target: &BackupTarget, may_change: bool) -> Markup {
    let name = &target.name;
    let (tone, remedy) = match target.health.as_str() {
        BackupTarget::HEALTHY => (Tone::Good, None),
        BackupTarget::DAMAGED => {
            let effect = "All data is downloaded. Backups that have lost files become partial.";
            let action = Action::new(format!("Repair {name}"), "/ui/backups/repair");
            (Tone::Bad, Some(action.confirm(format!("Repair {name}?"), effect)))
        }
        BackupTarget::FULL => {
            let effect = "The backups that the retention does not keep are deleted.";
            let action = Action::new(format!("Prune {name}"), "/ui/backups/prune");
            (Tone::Bad, Some(action.confirm(format!("Prune {name}?"), effect)))
        }
        _ => (Tone::Warning, None),
    };
    html! {
        (badge(tone, &format::capitalize(&target.health)))
        @if let Some(action) = remedy.filter(|_| !target.append_only) {
            .buttons { (action.field("name", name).small().allowed(may_change)) }
        }
    }
}

pub(super) async fn repair(cx: &Context) -> Result<Outcome> {
    start(cx, v1::repair_backups().json(), "Started a repair").await
}

pub(super) async fn prune(cx: &Context) -> Result<Outcome> {
    start(cx, v1::prune_backups().json(), "Started a prune").await
}

async fn start(cx: &Context, call: Call, message: &str) -> Result<Outcome> {
    cx.api.call(call.given(&[("target", cx.form.get("name"))])).await?;
    Ok(Outcome::done(message))
}
