//! Image updates: the images of all jobs with their available updates, and the update history.

use std::time::Duration;

use axum::http::Method;
use maud::{Markup, html};
use serde_json::json;
use stead_model::acl::{Capability, Permission};
use stead_view::{ImageStatus, ImageUpdates, UpdateRequest, UpdateRun, short_image};

use super::cluster;
use super::jobs::placement::prose;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, command, empty, format, notice, paginate, table,
};
use crate::link;
use crate::response::Outcome;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] =
    &[page!("updates", show), action!("updates/check", check), action!("updates/apply", apply)];

const CHECK_PATH: &str = "/v1/updates/check?namespace=*";
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const MAX_HISTORY: usize = 50;
const EXAMPLE: &str = "meta {\n  stead_auto_update = \"digest\"\n}";

async fn show(cx: &Context) -> Result<Page> {
    let mut all: ImageUpdates = cx.api.get("/v1/updates?namespace=*").await?;
    let page = Page::new(Section::UPDATES, "Updates")
        .subtitle(html! { span { "Newer images for your jobs" } })
        .refresh(REFRESH_INTERVAL);
    if all.images.is_empty() && all.history.is_empty() {
        return Ok(page.body(empty(Icon::UPDATES, "No job runs an image", &opt_in())));
    }
    let may_check = cx.api.may(Method::PUT, CHECK_PATH).await;
    let check = Action::new("Check all", "/ui/updates/check").icon(Icon::RESTART);
    all.images.sort_by_key(|image| !image.has_update() && image.status != ImageStatus::UPDATING);
    let (shown, pager) = paginate(cx, &all.images);
    let head = html! {
        th { "Job" } th.optional { "Image" } th { "Status" } th.optional { "Mode" } th.optional { "Checked" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows = html! { @for image in shown { (image_row(cx, image)) } };
    let running = all.history.iter().filter(|run| run.status == UpdateRun::RUNNING);
    Ok(page.actions(html! { (check.allowed(may_check)) }).body(html! {
        @for run in running.take(MAX_HISTORY) {
            @let title = format!("Updating {}", cluster::name(&run.job_id));
            (notice(Tone::Info, &title, &html! { p { (sentence(&run.explanation)) } }))
        }
        @if !shown.is_empty() { (table("Images", &head, &rows)) (pager) }
        (history(&all.history, cx.now))
        @if all.images.iter().all(|image| image.mode == "off") { (card("Update automatically", &opt_in())) }
    }))
}

/// Checks the job in the form, or else all jobs.
async fn check(cx: &Context) -> Result<Outcome> {
    let request = UpdateRequest { job_id: cx.form.get("job").to_owned() };
    let path = match cx.form.get("namespace") {
        "" => CHECK_PATH.to_owned(),
        namespace => link::with_query("/v1/updates/check", &[("namespace", namespace)]),
    };
    let all: ImageUpdates = cx.api.put(&path, &json!(request)).await?;
    let available = all.images.iter().filter(|image| image.has_update()).count();
    let failed = all.images.iter().filter(|image| image.status == ImageStatus::ERROR).count();
    let found = format!("Found {}", format::count(available, "update"));
    if failed > 0 {
        let text = format!("{found}. The check failed for {}.", format::count(failed, "image"));
        return Err(UiError::invalid(text).hint("The list has the cause for each."));
    }
    Ok(Outcome::done(found))
}

async fn apply(cx: &Context) -> Result<Outcome> {
    let path = link::with_query("/v1/updates/apply", &[("namespace", cx.form.get("namespace"))]);
    let request = UpdateRequest { job_id: cx.form.get("job").to_owned() };
    let run: UpdateRun = cx.api.put(&path, &json!(request)).await?;
    Ok(Outcome::done(format!("Started the update of {}", cluster::name(&run.job_id))))
}

fn opt_in() -> Markup {
    html! {
        p.muted {
            "Add this block to a job, and stead applies new images by itself. If the job does not "
            "become healthy, stead restores the previous image and the data of its volumes."
        }
        (command(EXAMPLE))
    }
}

fn sentence(text: &str) -> Markup {
    prose(&format::capitalize(text))
}

fn job(namespace: &str, id: &str) -> Markup {
    html! { a href=(link::job(namespace, id)) { (cluster::name(id)) } (cluster::namespace_tag(namespace)) }
}

fn image_badge(status: &str) -> Markup {
    match status {
        ImageStatus::CURRENT => badge(Tone::Good, "Up to date"),
        ImageStatus::AVAILABLE => badge(Tone::Warning, "Available"),
        ImageStatus::SCHEDULED => badge(Tone::Info, "Scheduled"),
        ImageStatus::UPDATING => badge(Tone::Info, "Updating"),
        ImageStatus::REJECTED => badge(Tone::Bad, "Rejected"),
        ImageStatus::ERROR => badge(Tone::Bad, "Check failed"),
        ImageStatus::UNCHECKED => badge(Tone::Neutral, "Not checked"),
        other => badge(Tone::Neutral, &format::capitalize(other)),
    }
}

/// Returns the available image, or its digest if the tag is the same.
fn available(image: &ImageStatus) -> String {
    if image.available == image.image {
        format!("a new digest, {}", short_image(&image.available_digest))
    } else {
        cluster::name(&image.available)
    }
}

fn buttons(cx: &Context, image: &ImageStatus) -> Markup {
    let action = |label: &str, url: &str| {
        Action::new(label, url)
            .field("namespace", &image.namespace)
            .field("job", &image.job_id)
            .small()
            .allowed(cx.allows(Permission::In(&image.namespace, &[Capability::SubmitJob])))
    };
    let label = if image.status == ImageStatus::REJECTED { "Retry" } else { "Update" };
    let apply = action(label, "/ui/updates/apply").confirm(
        format!("Update {} now?", cluster::name(&image.job_id)),
        "All available updates of the job are applied, and its tasks restart. If it does not \
         become healthy, the previous images and any snapshot of its volumes are restored.",
    );
    html! {
        .buttons {
            @if image.has_update() { (apply) }
            (action("Check", "/ui/updates/check").icon(Icon::RESTART).quiet().icon_only())
        }
    }
}

fn image_row(cx: &Context, image: &ImageStatus) -> Markup {
    html! {
        tr id={ "image-" (image.namespace) "/" (image.job_id) "/" (image.group) "/" (image.task) } {
            td.cluster-name { (job(&image.namespace, &image.job_id)) small { (cluster::name(&image.task)) } }
            td.optional.cluster-name {
                (cluster::mono(&short_image(&image.image)))
                @if !image.available.is_empty() { small { "Update: " (available(image)) } }
                @if !image.newest_tag.is_empty() { small { "Newest tag: " (cluster::name(&image.newest_tag)) } }
            }
            td.cluster-name {
                (image_badge(&image.status))
                @if !image.explanation.is_empty() { small { (sentence(&image.explanation)) } }
                @if image.apply_after.0 > cx.now { small { "Due " (format::ago(image.apply_after.0, cx.now)) } }
            }
            td.optional {
                @match image.mode.as_str() { "auto" => { "Automatic" } "notify" => { "Notify" } _ => { "Manual" } }
                @if image.mode != "off" { small { "Follows " (cluster::name(&image.follows)) } }
            }
            td.optional { (format::ago(image.checked_at.0, cx.now)) }
            td.end { (buttons(cx, image)) }
        }
    }
}

fn run_badge(status: &str) -> Markup {
    match status {
        UpdateRun::RUNNING => badge(Tone::Info, "Updating"),
        UpdateRun::APPLIED => badge(Tone::Good, "Applied"),
        UpdateRun::ROLLED_BACK => badge(Tone::Warning, "Rolled back"),
        UpdateRun::FAILED => badge(Tone::Bad, "Failed"),
        other => badge(Tone::Neutral, &format::capitalize(other)),
    }
}

fn history(runs: &[UpdateRun], now: i64) -> Markup {
    let head =
        html! { th { "Job" } th.optional { "Change" } th { "Result" } th.optional { "Started" } };
    let rows = html! {
        @for run in runs.iter().take(MAX_HISTORY) {
            tr id={ "update-" (run.id) } {
                td.cluster-name { (job(&run.namespace, &run.job_id)) }
                td.optional.cluster-name {
                    @for change in &run.changes {
                        div { (cluster::mono(&short_image(&change.to))) }
                        small { "from " (format::truncate(&short_image(&change.from), 200)) }
                    }
                }
                td.cluster-name { (run_badge(&run.status)) small { (sentence(&run.explanation)) } }
                td.optional { (format::ago(run.started_at.0, now)) }
            }
        }
    };
    html! { @if !runs.is_empty() { (card("History", &table("Update history", &head, &rows))) } }
}
