//! Image updates: the images of all jobs with their available updates, and the update history.

use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::v1;
use stead_compose::record::{Source, Summary};
use stead_model::acl::{Capability, Permission};
use stead_model::image_pin::ImageName;
use stead_sys::sort::Order as _;
use stead_view::{ImageStatus, ImageUpdates, UpdateRequest, UpdateRun};

use super::project::wording::{plain, without_digests};
use super::{cluster, ingress, project};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    self, Action, Icon, Page, Section, Tone, badge, card_with, command, empty, format, notice,
    paginate, table,
};
use crate::link;
use crate::response::Outcome;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] =
    &[page!("updates", show), action!("updates/check", check), action!("updates/apply", apply)];

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const MAX_HISTORY: usize = 50;
const EXAMPLE: &str = "meta {\n  stead_auto_update = \"digest\"\n}";

/// Returns the updates of a job or of all jobs, and each image's newest tag of its major version.
async fn read(cx: &Context, namespace: &str, id: &str) -> Result<(ImageUpdates, Value)> {
    let call = v1::updates().given(&[("namespace", namespace), ("job", id)]);
    let response = cx.api.call(call.json()).await?;
    let minor_tags = response["MinorTags"].clone();
    Ok((crate::api::decode(response)?, minor_tags))
}

async fn show(cx: &Context) -> Result<Page> {
    let (mut all, minor_tags) = read(cx, "*", "").await?;
    let page = Page::new(Section::UPDATES, "Updates")
        .subtitle(html! { span { "Newer images for your apps" } })
        .refresh(REFRESH_INTERVAL);
    if all.images.is_empty() && all.history.is_empty() {
        return Ok(page.body(empty(Icon::UPDATES, "No app runs an image", &opt_in())));
    }
    let may_check = cx.api.may(v1::check_updates().namespace("*")).await;
    let check = Action::new("Check all", "/ui/updates/check").icon(Icon::RESTART);
    all.images.order_by_key(|image| !image.has_update() && image.status != ImageStatus::UPDATING);
    let (shown, pager) = paginate(cx, &all.images);
    let head = html! {
        th { "App" } th.optional { "Image" } th { "Status" } th.optional { "Mode" } th.optional { "Checked" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let projects = project::all(cx).await;
    let rows = html! { @for image in shown { (image_row(cx, image, &projects, &minor_tags)) } };
    let running = all.history.iter().filter(|run| run.status == UpdateRun::RUNNING);
    Ok(page.actions(html! { (check.allowed(may_check)) }).body(html! {
        (held(cx, &all))
        @for run in running.take(MAX_HISTORY) {
            @let title = format!("Updating {}", cluster::name(&run.job_id));
            (notice(Tone::Info, &title, &html! { p { (sentence(&run.explanation)) } }))
        }
        @if !shown.is_empty() { (table("Images", &head, &rows)) (pager) }
        (history(cx, &all.history, &projects))
        (project::plan_dialog())
        @if all.images.iter().all(|image| image.mode == "off") { (html::card("Update automatically", &opt_in())) }
    }))
}

/// Checks the job in the form, or else all jobs.
async fn check(cx: &Context) -> Result<Outcome> {
    let request = UpdateRequest { job_id: cx.form.get("job").to_owned() };
    let namespace = Some(cx.form.get("namespace")).filter(|it| !it.is_empty()).unwrap_or("*");
    let all = cx
        .api
        .call(v1::check_updates().namespace(namespace).body(&request))
        .await
        .map_err(project::explained)?;
    let available =
        all.images.iter().filter(|it| it.has_update() || !it.newest_tag.is_empty()).count();
    let failed = all.images.iter().filter(|image| image.status == ImageStatus::ERROR).count();
    let found = format!("Found {}", format::count(available, "update"));
    if failed > 0 {
        let text = format!("{found}. The check failed for {}.", format::count(failed, "image"));
        return Err(UiError::invalid(text).hint("The list has the cause for each."));
    }
    Ok(Outcome::done(found))
}

async fn apply(cx: &Context) -> Result<Outcome> {
    let fields = ["namespace", "image", "tag", "accept"].map(|name| (name, cx.form.get(name)));
    let request = UpdateRequest { job_id: cx.form.get("job").to_owned() };
    let run = cx
        .api
        .call(v1::apply_update().given(&fields).body(&request))
        .await
        .map_err(project::explained)?;
    if run.status == UpdateRun::HELD {
        return Err(UiError::invalid("The update waits for your confirmation.")
            .hint(plain(&run.explanation)));
    }
    Ok(Outcome::done(format!("Started the update of {}", cluster::name(&run.job_id))))
}

/// Returns the risks of each update that waits for a confirmation, and the button for that.
fn held(cx: &Context, all: &ImageUpdates) -> Markup {
    let render = |run: &UpdateRun| {
        let change = run.changes.first()?;
        let (from, to) = (ImageName::parse(&change.from)?, ImageName::parse(&change.to)?);
        let image = all.images.iter().find(|it| {
            (&it.namespace, &it.job_id, &it.task) == (&run.namespace, &run.job_id, &change.task)
                && it.image == from.with(from.tag, "")
        })?;
        let name = cluster::name(&run.job_id);
        let mut accept = job_action(cx, image, "Update anyway", "/ui/updates/apply")
            .field("accept", true)
            .destructive(format!("Update {name} with these risks?"), plain(&run.explanation));
        if to.tag != from.tag && image.available != to.with(to.tag, "") {
            accept = accept.field("image", &image.image).field("tag", to.tag);
        }
        let body = html! { @for line in run.explanation.lines() { p { (sentence(line)) } } .buttons { (accept) } };
        let title = format!("The update of {name} to {} waits for your confirmation", to.tag);
        Some(notice(Tone::Warning, &title, &body))
    };
    let mut jobs = BTreeSet::new();
    let latest = all.history.iter().filter(|&run| jobs.insert((&run.namespace, &run.job_id)));
    html! { @for one in latest.filter(|run| run.status == UpdateRun::HELD).filter_map(render) { (one) } }
}

fn opt_in() -> Markup {
    html! {
        p.muted {
            "Add this line to a service, and stead applies new images by itself. If the app does not "
            "become healthy, stead restores the previous image and the data of its volumes."
        }
        (command("x-stead-auto-update: digest"))
        details { summary { "In a job file" } (command(EXAMPLE)) }
    }
}

fn sentence(text: &str) -> Markup {
    ingress::message(&plain(text))
}

fn job(namespace: &str, id: &str) -> Markup {
    html! { a href=(link::job(namespace, id)) { (cluster::name(id)) } (cluster::namespace_tag(namespace)) }
}

fn image_badge(image: &ImageStatus) -> Markup {
    match image.status.as_str() {
        ImageStatus::CURRENT if !image.newest_tag.is_empty() => badge(Tone::Info, "Newer version"),
        ImageStatus::CURRENT => badge(Tone::Good, "Up to date"),
        ImageStatus::ENDED => badge(Tone::Warning, "No more updates"),
        ImageStatus::AVAILABLE => badge(Tone::Warning, "Available"),
        ImageStatus::SCHEDULED => badge(Tone::Info, "Scheduled"),
        ImageStatus::UPDATING => badge(Tone::Info, "Updating"),
        ImageStatus::REJECTED => badge(Tone::Bad, "Rejected"),
        ImageStatus::ERROR => badge(Tone::Bad, "Check failed"),
        ImageStatus::UNCHECKED => badge(Tone::Neutral, "Not checked"),
        other => badge(Tone::Neutral, &format::capitalize(other)),
    }
}

/// Returns the available image, which may have the same tag.
fn available(image: &ImageStatus) -> String {
    if image.available == image.image {
        "a newer build of this tag".to_owned()
    } else {
        cluster::name(&image.available)
    }
}

fn job_action(cx: &Context, image: &ImageStatus, label: &str, url: &str) -> Action {
    Action::new(label, url)
        .field("namespace", &image.namespace)
        .field("job", &image.job_id)
        .small()
        .allowed(cx.allows(Permission::In(&image.namespace, &[Capability::SubmitJob])))
}

/// Returns the button that undoes an update, while that is the last change of its project. The page
/// must have the dialog for the plan.
fn undo_button(cx: &Context, run: &UpdateRun, projects: &[Summary]) -> Markup {
    let [start, end] = [run.started_at, run.finished_at].map(|it| it.0 / 1_000_000_000);
    let is_last = |it: &Summary| {
        (&it.namespace, &it.name) == (&run.namespace, &run.job_id)
            && (start..=end).contains(&it.version.time)
    };
    let undo = Action::new("Undo the update", link::project(&run.namespace, &run.job_id) + "/undo")
        .icon(Icon::REVERT)
        .small()
        .target(project::PLAN_DIALOG)
        .allowed(project::may_submit(cx, &run.namespace));
    html! { @if run.status == UpdateRun::APPLIED && projects.iter().any(is_last) { " " (undo) } }
}

/// Offers the tags beyond those that the task follows, or names the place to change them. The one
/// within the major version comes first.
fn newer_tag(
    cx: &Context,
    image: &ImageStatus,
    projects: &[Summary],
    minor_tags: &Value,
) -> Markup {
    if image.newest_tag.is_empty() || image.status == ImageStatus::UPDATING {
        return Markup::default();
    }
    let is_other =
        |tag: &&str| *tag != image.newest_tag && !image.available.ends_with(&format!(":{tag}"));
    let minor = minor_tags[&image.image].as_str().filter(is_other);
    let tags: Vec<&str> = minor.into_iter().chain([image.newest_tag.as_str()]).collect();
    let is_own = |it: &&Summary| it.namespace == image.namespace && it.name == image.job_id;
    let file = match projects.iter().find(is_own).map(|project| &project.source) {
        Some(Source::Directory { path: place } | Source::Git { url: place, .. }) => {
            return html! {
                small { "Newest tag: " (format::truncate(&tags.join(", then "), 90)) ". Change it in the Compose file in " (cluster::mono(place)) "." }
            };
        }
        Some(_) => "The Compose file gets the new tag.",
        None => "Running the unchanged job file keeps the new tag.",
    };
    let text = format!(
        "Read the release notes first: a new version may need manual steps. Images of the same \
         publisher and version are updated too. {file} If the app does not become healthy, the \
         previous images and any snapshot of its volumes are restored."
    );
    let action = |tag: &str| {
        let short = format::truncate(tag, 40);
        job_action(cx, image, &format!("Update to {short}"), "/ui/updates/apply")
            .field("image", &image.image)
            .field("tag", tag)
            .confirm(format!("Update {} to {short}?", cluster::name(&image.task)), &text)
    };
    html! { @for tag in tags { " " (action(tag)) } }
}

/// Returns the notice about one job's held update, and the card with its images and their updates.
/// Both are empty if the job has no image.
pub(super) async fn card(cx: &Context, namespace: &str, id: &str) -> (Markup, Markup) {
    let (all, minor_tags) = read(cx, namespace, id).await.unwrap_or_default();
    let Some(first) = all.images.first() else { return Default::default() };
    let projects = project::all(cx).await;
    let rows = html! {
        @for image in &all.images {
            tr id={ "image-" (image.group) "/" (image.task) } {
                td.cluster-name { (cluster::name(&image.task)) small { (cluster::mono(&without_digests(&image.image))) } }
                td.cluster-name {
                    (image_badge(image))
                    @if !image.explanation.is_empty() { small { (sentence(&image.explanation)) } }
                    @if image.has_update() { small { "Update: " (available(image)) } (apply_button(cx, image)) }
                    (newer_tag(cx, image, &projects, &minor_tags))
                }
            }
        }
        @if let Some(run) = all.history.first().filter(|run| run.status != UpdateRun::RUNNING) {
            tr #last-update {
                td { a href="/ui/updates" { "Last update" } small { (format::ago(run.started_at.0, cx.now)) } }
                td.cluster-name {
                    (run_badge(&run.status)) (undo_button(cx, run, &projects))
                    @if run.status != UpdateRun::APPLIED { small { (sentence(&run.explanation)) } }
                }
            }
        }
    };
    let check = job_action(cx, first, "Check for updates", "/ui/updates/check");
    let head = html! { th { "Image" } th { "Status" } };
    (held(cx, &all), card_with("Updates", &html! { (check) }, &table("Images", &head, &rows)))
}

fn apply_button(cx: &Context, image: &ImageStatus) -> Action {
    let label = if image.status == ImageStatus::REJECTED { "Retry" } else { "Update" };
    job_action(cx, image, label, "/ui/updates/apply").confirm(
        format!("Update {} now?", cluster::name(&image.job_id)),
        "All available updates of the app are applied, and those services restart. If it does not \
         become healthy, the previous images and any snapshot of its volumes are restored.",
    )
}

fn buttons(cx: &Context, image: &ImageStatus) -> Markup {
    html! {
        .buttons {
            @if image.has_update() { (apply_button(cx, image)) }
            (job_action(cx, image, "Check", "/ui/updates/check").icon(Icon::RESTART).quiet().icon_only())
        }
    }
}

fn image_row(
    cx: &Context,
    image: &ImageStatus,
    projects: &[Summary],
    minor_tags: &Value,
) -> Markup {
    html! {
        tr id={ "image-" (image.namespace) "/" (image.job_id) "/" (image.group) "/" (image.task) } {
            td.cluster-name { (job(&image.namespace, &image.job_id)) small { (cluster::name(&image.task)) } }
            td.optional.cluster-name {
                (cluster::mono(&without_digests(&image.image)))
                @if !image.available.is_empty() { small { "Update: " (available(image)) } }
            }
            td.cluster-name {
                (image_badge(image))
                @if !image.explanation.is_empty() { small { (sentence(&image.explanation)) } }
                @if image.apply_after.0 > cx.now { small { "Due " (format::ago(image.apply_after.0, cx.now)) } }
                (newer_tag(cx, image, projects, minor_tags))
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
        UpdateRun::HELD => badge(Tone::Warning, "Held"),
        UpdateRun::FAILED => badge(Tone::Bad, "Failed"),
        other => badge(Tone::Neutral, &format::capitalize(other)),
    }
}

fn history(cx: &Context, runs: &[UpdateRun], projects: &[Summary]) -> Markup {
    let head =
        html! { th { "App" } th.optional { "Change" } th { "Result" } th.optional { "Started" } };
    let rows = html! {
        @for run in runs.iter().take(MAX_HISTORY) {
            tr id={ "update-" (run.id) } {
                td.cluster-name { (job(&run.namespace, &run.job_id)) }
                td.optional.cluster-name {
                    @for change in &run.changes {
                        div { (cluster::mono(&without_digests(&change.to))) }
                        @let from = without_digests(&change.from);
                        small {
                            "from "
                            @if from == without_digests(&change.to) { "another build" } @else { (format::truncate(&from, 200)) }
                        }
                    }
                }
                td.cluster-name { (run_badge(&run.status)) (undo_button(cx, run, projects)) small { (sentence(&run.explanation)) } }
                td.optional { (format::ago(run.started_at.0, cx.now)) }
            }
        }
    };
    html! { @if !runs.is_empty() { (html::card("History", &table("Update history", &head, &rows))) } }
}
