//! The restore of a volume or a job: a form, then the plan, then a confirmation.
//!
//! Listing the backups accesses the target, so this page has no live updates.

use std::collections::BTreeSet;

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_plan::counts::CountedPlan;
use stead_view::{Backup, JobStub, RestoreRequest};

use super::{cluster, nanos, paragraphs};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, card, empty, facts, field, format, notice, table,
};
use crate::response::Outcome;

/// A volume or a job that can be restored. The form sends it as a JSON array.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject<'a> {
    /// `volume` or `job`.
    kind: &'static str,
    name: &'a str,
    namespace: &'a str,
    /// Empty for a job.
    node: &'a str,
}

pub(super) async fn form(cx: &Context) -> Result<Page> {
    let page = Page::new(Section::BACKUPS, "Restore").fixed();
    let from = cx.query.get("from");
    let backups = cx.api.call(v1::backups().given(&[("target", from)])).await?;
    if backups.is_empty() {
        let help = html! { p { "The repository has no backup yet." } };
        return Ok(page.body(empty(Icon::BACKUPS, "Nothing to restore", &help)));
    }
    let jobs = cx.api.optional(v1::jobs().namespace("*")).await?.unwrap_or_default();
    let may_restore = cx.api.may(v1::restore()).await;
    let (path, is_folder) = (cx.query.get("path"), cx.query.get("folder") == "true");
    let mode = html! {
        select name="beside" {
            option value="missing" selected[is_folder] { "Bring back what is missing" }
            option value="" selected[!is_folder] { "In place of the current data" }
            option value="true" { "Beside it, in new volumes" }
        }
    };
    let fields = html! {
        form.stack method="post" action="/ui/backups/plan" data-target="restore-plan" {
            input type="hidden" name="from" value=(from);
            @if !from.is_empty() { p { "From the target " (cluster::mono(from)) } }
            .cluster-fields {
                (field("App or volume", &subject_select(cx, &subjects(&backups, &jobs)), ""))
                (field("Backup", &backup_select(cx, &backups), ""))
                (field("Destination", &mode, ""))
                @if !path.is_empty() { (field("Folder or file", &html! { input name="path" value=(path); }, "")) }
            }
            .form-error role="alert" data-keep {}
            .buttons {
                button.button.primary disabled[!may_restore] { "Show the plan" }
                span.muted { @if may_restore { "Nothing changes yet." } @else { "Only an Admin can restore." } }
            }
        }
    };
    Ok(page.body(html! {
        @if cx.query.get("older") == "true" {
            (notice(Tone::Warning, "The data of that point is no longer available", &html! { p { "The selected backup has an older copy." } }))
        }
        (card("Restore an app or a volume", &fields))
        #restore-plan.cluster-result data-keep aria-live="polite" {}
        p.muted { code { "stead backup restore -all" } " rebuilds a lost server on a new host." }
    }))
}

/// Returns the data in the backups, and the jobs that exist or that the backups name.
fn subjects<'a>(backups: &'a [Backup], jobs: &'a [JobStub]) -> BTreeSet<Subject<'a>> {
    let job = |namespace, name| Subject { kind: "job", name, namespace, node: "" };
    let mut found = BTreeSet::new();
    let items = backups.iter().flat_map(|backup| &backup.items);
    for item in items.filter(|item| item.is_data() && item.is_saved()) {
        let (name, namespace) = (item.name.as_str(), item.namespace.as_str());
        found.insert(Subject { kind: "volume", name, namespace, node: &item.node_name });
        if !namespace.is_empty() {
            found.extend(item.jobs.iter().map(|id| job(namespace, id.as_str())));
        }
    }
    for stub in jobs.iter().filter(|stub| stub.parent_id.is_empty()) {
        found.insert(job(&stub.job_summary.namespace, &stub.id));
    }
    found
}

fn subject_select(cx: &Context, subjects: &BTreeSet<Subject<'_>>) -> Markup {
    let [kind, name, namespace, node]: [String; 4] =
        stead_sys::json::from_str(cx.query.get("subject")).unwrap_or_default();
    let is_selected = |it: &Subject<'_>| {
        it.kind == kind
            && it.name == name
            && it.node == node
            && (it.namespace.is_empty() || it.namespace == namespace)
    };
    html! {
        select name="subject" required {
            option value="" { "Choose…" }
            @for (kind, label) in [("job", "Apps, with their settings and data"), ("volume", "Single volumes")] {
                optgroup label=(label) {
                    @for it in subjects.iter().filter(|it| it.kind == kind) {
                        option value=(json!([it.kind, it.name, it.namespace, it.node]).to_string()) selected[is_selected(it)] {
                            (cluster::name(it.name))
                            @if !matches!(it.namespace, "" | "default") { " in " (cluster::name(it.namespace)) }
                            @if !it.node.is_empty() { " on " (cluster::name(it.node)) }
                        }
                    }
                }
            }
        }
    }
}

fn backup_select(cx: &Context, backups: &[Backup]) -> Markup {
    html! {
        select name="backup" {
            option value="" { "The newest that has the data" }
            @for backup in backups {
                @let age = format::duration(cx.now.saturating_sub(nanos(backup.time)));
                @let pattern = format!("{{full}} ({age} ago), {}{}", format::bytes(backup.size_bytes), if backup.complete { "" } else { ", partial" });
                (format::LocalText::new(pattern, nanos(backup.time)).option(&backup.id, backup.id == cx.query.get("backup")))
            }
        }
    }
}

/// Returns the request of a form. The API rejects one without a valid subject.
fn request(cx: &Context) -> RestoreRequest {
    let [kind, name, namespace, node]: [String; 4] =
        stead_sys::json::from_str(cx.form.get("subject")).unwrap_or_default();
    let (job, volume) = if kind == "job" { (name, String::new()) } else { (String::new(), name) };
    let (backup_id, beside) = (cx.form.get("backup").to_owned(), cx.form.get("beside") == "true");
    RestoreRequest { volume, job, namespace, node, backup_id, beside, ..RestoreRequest::default() }
}

fn only_missing(cx: &Context) -> bool {
    cx.form.get("beside") == "missing"
}

/// Adds the form's options to a request.
fn body(cx: &Context, request: &RestoreRequest) -> Value {
    let mut body = json!(request);
    body["Target"] = json!(cx.form.get("from"));
    body["Path"] = json!(cx.form.get("path"));
    body["OnlyMissing"] = json!(only_missing(cx));
    body
}

pub(super) async fn plan(cx: &Context) -> Result<Outcome> {
    let request = RestoreRequest { dry_run: true, ..request(cx) };
    let counted: CountedPlan =
        cx.api.call(v1::restore().body(&body(cx, &request)).read_as()).await?;
    let plan = &counted.plan;
    let name = cluster::name(if request.job.is_empty() { &request.volume } else { &request.job });
    // The button names the planned backup, so a newer one cannot take its place.
    let start = Action::new(format!("Restore {name}"), "/ui/backups/restore")
        .icon(Icon::REVERT)
        .field("subject", cx.form.get("subject"))
        .field("from", cx.form.get("from"))
        .field("backup", &plan.backup_id)
        .field("path", cx.form.get("path"))
        .field("beside", cx.form.get("beside"));
    let start = if request.beside || only_missing(cx) {
        start.primary()
    } else {
        start.destructive(
            format!("Replace the current data of {name}?"),
            "The current data goes to the trash for 7 days. If the restore fails, it stays in place.",
        )
    };
    let plan = card("Plan", &html! { (describe(cx, &counted)) .buttons { (start) } });
    Ok(Outcome::show(html! { div data-widget="reveal" { (plan) } }))
}

pub(super) async fn start(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::restore().body(&body(cx, &request(cx)))).await?;
    Ok(Outcome::done("Started the restore").then_go(Section::BACKUPS.url))
}

fn describe(cx: &Context, counted: &CountedPlan) -> Markup {
    let (plan, now) = (&counted.plan, cx.now);
    let time = nanos(plan.backup_time);
    let backup = html! { (format::time(time)) ", " (format::ago(time, now)) };
    let names: Vec<&str> =
        plan.stop_jobs.iter().map(|it| it.trim_start_matches("default/")).collect();
    let jobs = if names.is_empty() { "None".to_owned() } else { names.join(", ") };
    let head = html! { th { "Data" } th.optional { "Node" } th { "Files" } th { "Destination" } th.optional.number { "Size" } };
    let rows = html! {
        @for (index, volume) in plan.volumes.iter().enumerate() {
            tr {
                td.cluster-name { (cluster::name(&volume.name)) }
                td.optional.cluster-name { (cluster::name(&volume.node_name)) }
                td { (counted.files_of(index)) }
                td.cluster-name {
                    @if only_missing(cx) { "Adds the missing files" }
                    @else if volume.new_name.is_empty() { "Replaces the current data" } @else { (cluster::mono(&volume.new_name)) }
                }
                td.optional.number { (format::bytes(volume.size_bytes)) }
            }
        }
    };
    html! {
        @if !plan.warnings.is_empty() { (notice(Tone::Warning, "Warnings", &paragraphs(&plan.warnings))) }
        (facts(&[("Backup", backup), ("Restored settings", html! { (plan.job.trim_start_matches("default/")) }), ("Apps that restart", html! { (jobs) })]))
        @if !plan.volumes.is_empty() { (table("Restored data", &head, &rows)) }
    }
}
