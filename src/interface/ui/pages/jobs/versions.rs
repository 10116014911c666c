//! A job's versions: their changes, their tags and reverting to one.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_view::Job;

use super::actions::quoted;
use super::frame::{self, frame};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Tone, badge, dialog, field, format, job_diff, paginate, segments,
};
use crate::response::Outcome;
use crate::{api, link};

/// What the token may do with versions.
#[derive(Debug, Clone, Copy)]
struct Allowed {
    revert: bool,
    tag: bool,
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (current, page) = frame(cx, "Versions").await?;
    let is_against_current = cx.query.get("compare") == "current";
    let base = if is_against_current { current.version.to_string() } else { String::new() };
    let fields = [("diffs", "true"), ("diff_version", &base)];
    let history = cx.api.call(cx.at(v1::job_versions).given(&fields)).await?;
    let versions: Vec<Job> = api::decode(Value::Array(history.versions))?;
    let entries: Vec<(usize, &Job)> = versions.iter().enumerate().collect();
    let allowed = Allowed {
        revert: cx.api.may(cx.at(v1::revert_job)).await,
        tag: cx.api.may(cx.at(|id| v1::tag_version(id, "name"))).await,
    };
    let (shown, pager) = paginate(cx, &entries);
    let changes = |position: usize, version: &Job| {
        html! {
            @match history.diffs.get(position) {
                _ if is_against_current && version.version == current.version => {}
                Some(diff) => { (job_diff(diff)) }
                None if version.version == 0 => { p.muted { "The first version." } }
                None => { p.muted { "Earlier versions were deleted. A tag keeps a version." } }
            }
        }
    };
    Ok(page.body(html! {
        @if versions.len() > 1 {
            .toolbar { (segments(cx, "compare", &[("", "Changes"), ("current", "What a revert would change")])) }
        }
        @for (position, version) in shown {
            section.card id={ "version-" (version.version) } {
                (header(cx, version, &current, allowed))
                @if let Some(tag) = version.version_tag.as_ref().filter(|tag| !tag.description.is_empty()) {
                    p.prewrap { (format::truncate(&tag.description, 500)) }
                }
                (changes(*position, version))
            }
        }
        (pager)
    }))
}

fn header(cx: &Context, version: &Job, current: &Job, allowed: Allowed) -> Markup {
    let (number, is_current) = (version.version, version.version == current.version);
    let effect = if version.stop {
        "That version is stopped, so the job stops."
    } else {
        "The job's allocations are updated to it."
    };
    let revert = Action::new("Revert", frame::url(cx, "/revert"))
        .icon(Icon::REVERT)
        .small()
        .field("version", number)
        .field("current", current.version)
        .confirm(
            format!("Revert {} to version {number}?", quoted(cx)),
            format!(
                "Version {number} is submitted again, as version {}. {effect}",
                current.version + 1
            ),
        );
    let definition =
        link::with_query(&frame::url(cx, "/definition"), &[("version", &number.to_string())]);
    html! {
        header {
            .inline {
                h2 { "Version " (number) }
                @if is_current { (badge(Tone::Good, "Current")) }
                @if version.stable { span.tag title="This version was deployed successfully" { "Stable" } }
                @if version.stop { span.tag { "Stopped" } }
                @if let Some(tag) = &version.version_tag { span.tag.version-tag { (format::truncate(&tag.name, 60)) } }
                span.muted { (format::ago(version.submit_time, cx.now)) }
            }
            .buttons {
                a.button.small.quiet href=(definition) { "Definition" }
                (tag_control(cx, version, allowed.tag))
                @if !is_current { (revert.allowed(allowed.revert)) }
            }
        }
    }
}

fn tag_control(cx: &Context, version: &Job, is_allowed: bool) -> Markup {
    if let Some(tag) = &version.version_tag {
        let title = format!("Remove the tag “{}”?", format::truncate(&tag.name, 80));
        let text = format!("Version {} can then be garbage-collected.", version.version);
        let action = Action::new("Remove tag", frame::url(cx, "/untag")).small().quiet();
        return html! { (action.field("name", &tag.name).confirm(title, text).allowed(is_allowed)) };
    }
    let id = format!("tag-{}", version.version);
    let action = Action::new("Tag", frame::url(cx, "/tag"))
        .field("version", version.version)
        .confirm("", "A tagged version is never garbage-collected.");
    let fields = html! {
        (field("Name", &html! { input type="text" name="name" required autocomplete="off" autofocus; }, ""))
        (field("Description", &html! { input type="text" name="description" autocomplete="off"; }, "Optional."))
    };
    html! {
        @if is_allowed {
            button.button.small.quiet type="button" data-open=(id) { "Tag" }
            (dialog(&id, &format!("Tag version {}", version.version), &fields, &action))
        }
    }
}

pub(super) async fn revert(cx: &Context) -> Result<Outcome> {
    let (version, current) = (cx.form.number::<u64>("version")?, cx.form.number::<u64>("current")?);
    let body = json!({ "JobVersion": version, "EnforcePriorVersion": current });
    let result = cx.api.call(cx.at(v1::revert_job).body(&body)).await.map_err(|error| {
        if error.refusal() != Some(Refusal::VersionConflict) {
            return error;
        }
        UiError::invalid("The job has changed in the meantime, and was not reverted.")
            .hint("Review its newest version, then revert again.")
    })?;
    if result.is_unchanged() {
        return Ok(Outcome::done(format!("Version {version} is the same as the current one.")));
    }
    Ok(Outcome::done(format!("Reverted to version {version}.")).then_go(frame::url(cx, "")))
}

pub(super) async fn tag(cx: &Context) -> Result<Outcome> {
    let (name, version) = (cx.form.required("name")?, cx.form.number::<u64>("version")?);
    let body = json!({ "Version": version, "Description": cx.form.get("description").trim() });
    cx.api.call(cx.at(|id| v1::tag_version(id, name)).body(&body)).await?;
    Ok(Outcome::done(format!("Tagged version {version}.")))
}

pub(super) async fn untag(cx: &Context) -> Result<Outcome> {
    cx.form.required("name")?;
    cx.api.call(cx.at(|id| v1::untag_version(id, cx.form.get("name")))).await?;
    Ok(Outcome::done("Removed the tag."))
}
