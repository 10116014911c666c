//! The targets of backups, with the remedy for one that is damaged or full.

use axum::http::Method;
use maud::{Markup, html};
use serde_json::Value;
use stead_view::BackupTarget;

use super::{cluster, nanos};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Tone, badge, card, format, table};
use crate::link;
use crate::response::Outcome;

const REPAIR_PATH: &str = "/v1/backup/repair";

pub(super) async fn list(cx: &Context, targets: &[BackupTarget]) -> Markup {
    let may_change = cx.api.may(Method::PUT, REPAIR_PATH).await;
    let head = html! { th { "Target" } th { "Status" } th.optional { "Last complete backup" } th.optional { "Keeps" } };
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
            }
        }
    };
    let body = html! {
        (table("Targets", &head, &rows))
        @if targets.len() == 1 {
            p.muted { code { "stead backup init -name offsite <target>" } " adds a second target." }
        }
        @if targets.iter().any(|it| it.append_only) {
            p.muted {
                "For an append-only target, " code { "stead backup prune" } " and "
                code { "stead backup repair" } " need credentials that can delete."
            }
        }
    };
    html! { @if !targets.is_empty() { (card("Targets", &body)) } }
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
    start(cx, REPAIR_PATH, "Started a repair").await
}

pub(super) async fn prune(cx: &Context) -> Result<Outcome> {
    start(cx, "/v1/backup/prune", "Started a prune").await
}

async fn start(cx: &Context, path: &str, message: &str) -> Result<Outcome> {
    let path = link::with_query(path, &[("target", cx.form.get("name"))]);
    cx.api.put::<Value>(&path, &Value::Null).await?;
    Ok(Outcome::done(message))
}
