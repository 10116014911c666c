//! Backups: their state, what they cover, and the operations.

mod restore;
mod setup;
mod tables;
mod targets;

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::Permission;
use stead_view::{BackupOperation, BackupOverview, BackupProblem, BackupStatus};

use super::jobs::placement::prose;
use super::jobs::problem::{Problem, Remedy};
use super::jobs::schedule;
use super::project::wording;
use super::{cluster, settings_form};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card_with, empty, facts, format, link_button, notice,
    stat,
};
use crate::link;
use crate::response::Outcome;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] = &[
    page!("backups", show),
    action!("backups/run", run),
    page!("backups/setup", setup::page),
    action!("backups/setup", setup::save),
    action!("backups/setup/test", setup::test),
    action!("backups/remove", setup::remove),
    action!("backups/accept", tables::accept),
    action!("backups/test-restore", test_restore),
    action!("backups/check", check),
    action!("backups/cancel", cancel),
    action!("backups/repair", targets::repair),
    action!("backups/prune", targets::prune),
    action!("backups/plan", restore::plan),
    action!("backups/restore", restore::start),
];

const IDLE_INTERVAL: Duration = Duration::from_secs(3);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const NANOS_PER_SEC: i64 = 1_000_000_000;

async fn show(cx: &Context) -> Result<Page> {
    let BackupOverview { status, targets } = cx.api.call(v1::backup_status()).await?;
    let page = Page::new(Section::BACKUPS, "Backups").refresh(IDLE_INTERVAL);
    let is_admin = cx.allows(Permission::Management);
    if !status.configured {
        let subtitle = html! { span { "Your apps, with their settings and data" } };
        return Ok(page.subtitle(subtitle).body(empty(
            Icon::BACKUPS,
            "No backups",
            &set_up(is_admin),
        )));
    }
    if cx.query.flag("restore") {
        return restore::form(cx).await;
    }
    let targets = targets::list(cx, &targets).await;
    let may_run = cx.api.may(v1::run_backup()).await;
    let problems = status.problems(cx.now / NANOS_PER_SEC);
    let actions = html! {
        @if status.running.is_none() {
            (Action::new("Back up now", "/ui/backups/run").icon(Icon::PLAY).primary().allowed(may_run))
            (test_button().allowed(may_run))
            (Action::new("Check now", "/ui/backups/check").icon(Icon::CHECK).allowed(may_run))
            @if is_admin { (link_button(Icon::REVERT, "Restore", "/ui/backups?restore=1")) }
        }
    };
    let health = match problems.first() {
        Some(problem) => badge(tone(problem), "Needs attention"),
        None if status.last_success.is_some() => badge(Tone::Good, "Healthy"),
        None => Markup::default(),
    };
    let page = if status.running.is_some() { page.refresh(PROGRESS_INTERVAL) } else { page };
    let target = html! { span.cluster-name { (cluster::mono(&status.config.target)) } };
    Ok(page.badges(health).subtitle(target).actions(actions).body(html! {
        @if let Some(running) = &status.running { (progress(running, may_run, cx.now)) }
        @for problem in &problems { (problem_notice(problem)) }
        @if !status.warnings.is_empty() { (notice(Tone::Warning, "Risks", &paragraphs(&status.warnings))) }
        (figures(&status, cx.now))
        (targets)
        (tables::missing(&status.items, is_admin))
        (tables::covered(&status.items))
        (tables::history(&status.history, cx.now))
        (settings(&status, is_admin, cx.now))
    }))
}

async fn run(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::run_backup()).await?;
    Ok(Outcome::done("Started a backup"))
}

pub(super) fn test_button() -> Action {
    Action::new("Back up and test a restore", "/ui/backups/test-restore")
}

async fn test_restore(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::test_restore()).await.map_err(settings_form::plain)?;
    Ok(Outcome::done("Started a backup. The test follows it."))
}

/// Returns the restore page with a kind, name, namespace and node selected.
pub(super) fn restore_url(subject: [&str; 4]) -> String {
    let subject = serde_json::json!(subject).to_string();
    link::with_query("/ui/backups", &[("restore", "1"), ("subject", &subject)])
}

pub(super) fn problem_notice(problem: &BackupProblem) -> Markup {
    let title = format::capitalize(&format!("{} {}", problem.subject, problem.predicate));
    notice(tone(problem), &title, &paragraphs(&[&problem.cause, &problem.hint]))
}

async fn check(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::check_backups()).await?;
    Ok(Outcome::done("Started a check"))
}

async fn cancel(cx: &Context) -> Result<Outcome> {
    let operation = cx.api.call(v1::cancel_backup().given(&[("id", cx.form.get("id"))])).await?;
    Ok(Outcome::done(format!("Cancelling the {}", operation.kind)))
}

/// Returns the element ID, subject and problem of each fault that puts data at risk, for the
/// overview.
pub(super) async fn failures(cx: &Context) -> Vec<(String, Markup, Problem)> {
    let status: BackupStatus =
        cluster::from_node(cx, v1::backup_status().read_as()).await.unwrap_or_default();
    let url = Section::BACKUPS.url;
    let failure = |it: BackupProblem| {
        let problem =
            Problem::new(Tone::Bad, "Failed", it.predicate, format::capitalize(&it.cause));
        let open = Remedy::link(Icon::BACKUPS, "Open backups", url);
        let subject = html! { a href=(url) { (format::capitalize(it.subject)) } };
        let id = format!("problem-{}", it.subject.replace(' ', "-"));
        (id, subject, problem.at(nanos(it.time)).remedy(open))
    };
    let problems = status.problems(cx.now / NANOS_PER_SEC);
    problems.into_iter().filter(|problem| problem.is_severe).map(failure).collect()
}

pub(super) fn nanos(seconds: i64) -> i64 {
    seconds.saturating_mul(NANOS_PER_SEC)
}

fn tone(problem: &BackupProblem) -> Tone {
    if problem.is_severe { Tone::Bad } else { Tone::Warning }
}

/// Renders a message of the API, in which a hint may follow the cause.
pub(super) fn sentence(text: &str) -> Markup {
    let text = wording::plain(&settings_form::name_controls(text));
    let parts: Vec<String> = format::message_and_hint(&text).map(format::capitalize).collect();
    prose(&parts.join(". "))
}

pub(super) fn paragraphs(texts: &[impl AsRef<str>]) -> Markup {
    let texts = texts.iter().map(AsRef::<str>::as_ref).filter(|text| !text.is_empty());
    html! { @for text in texts { p { (sentence(text)) } } }
}

fn set_up(is_admin: bool) -> Markup {
    html! {
        p { "Without a backup, your apps, secrets and volumes are lost with the disk." }
        @if is_admin { .buttons { a.button.primary href=(setup::URL) { "Set up backups" } } }
        @else { p { "An Admin can set up backups." } }
    }
}

pub(super) fn progress(operation: &BackupOperation, may_cancel: bool, now: i64) -> Markup {
    let (kind, done, total) = (&operation.kind, operation.done_bytes, operation.total_bytes);
    let cancel = Action::new(format!("Cancel the {kind}"), "/ui/backups/cancel")
        .field("id", &operation.id)
        .confirm(format!("Cancel the {kind}?"), "Earlier backups and the current data are kept.");
    let ratio = format!("{:.3}", format::ratio(done, total));
    notice(
        Tone::Info,
        &format!("A {kind} is running"),
        &html! {
            p {
                (sentence(&operation.phase))
                @if total > 0 { ": " (format::bytes(done)) " of " (format::bytes(total)) }
            }
            @if total > 0 { progress.meter max="1" value=(ratio) aria-label="Progress" {} }
            p { "Started " (format::ago(nanos(operation.started), now)) }
            .buttons { (cancel.small().allowed(may_cancel)) }
        },
    )
}

fn figures(status: &BackupStatus, now: i64) -> Markup {
    let past = |label: &str, operation: Option<&BackupOperation>, detail: Markup| match operation {
        Some(it) => match now.saturating_sub(nanos(it.finished)) {
            age if age < 60 * NANOS_PER_SEC => stat(label, "Just now", &detail),
            age => stat(label, &format!("{} ago", format::duration(age)), &detail),
        },
        None => stat(label, "Never", &Markup::default()),
    };
    let (last, check) = (status.last_success.as_ref(), status.last_check.as_ref());
    let next = match nanos(status.next_run) {
        0 => "Not scheduled".to_owned(),
        time => format!("In {}", format::duration(time.saturating_sub(now))),
    };
    html! {
        .stats {
            (past("Last success", last, format::time(last.map_or(0, |it| nanos(it.finished)))))
            (stat("Next backup", &next, &format::time(nanos(status.next_run))))
            (past("Last check", check, html! { @if let Some(it) = check { (format::capitalize(&it.status)) } }))
            @if let Some(last) = last {
                (stat("Size", &format::bytes(last.size_bytes), &html! { (format::bytes(last.added_bytes)) " uploaded last time" }))
            }
        }
    }
}

fn settings(status: &BackupStatus, is_admin: bool, now: i64) -> Markup {
    let config = &status.config;
    let when = |cron: &str| schedule::local(cron, &config.time_zone, now).span();
    let check =
        html! { (when(&config.check_schedule)) ", with " (config.check_percent) "% of the data" };
    let consequence = "No further backups are made, and this server deletes its recovery key. The \
                       existing backups can then be restored only with your own copy of the key.";
    let off =
        Action::new("Turn off", "/ui/backups/remove").destructive("Turn backups off?", consequence);
    card_with(
        "Settings",
        &html! { @if is_admin { a.button.small href=(setup::URL) { "Edit" } (off.small()) } },
        &html! {
            (facts(&[
                ("Backups", when(&config.schedule)),
                ("Checks", check),
                ("Removal of old backups", when(&config.prune_schedule)),
            ]))
        },
    )
}
