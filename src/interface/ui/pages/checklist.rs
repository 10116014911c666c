//! The first steps of a new installation, on the overview. Each is derived from the current state.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::Permission;
use stead_view::{AlertStatus, BackupOperation, Checklist};

use super::{backups, cluster};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Action, Tone, badge, card_with};
use crate::response::Outcome;
use crate::route::{Route, action};

pub(super) const ROUTES: &[Route] = &[action!("checklist/dismiss", dismiss)];

/// Returns nothing once all steps are done or dismissed, and for a caller who is no admin.
pub(crate) async fn card(cx: &Context, has_app: bool) -> Markup {
    let Some((state, alerts)) = read(cx).await else { return Markup::default() };
    let test = state.test_restore.as_ref();
    let (has_alerts, is_tested) =
        (!alerts.channels.is_empty(), test.is_some_and(BackupOperation::succeeded));
    let done =
        [has_app, state.has_backups, has_alerts, is_tested].into_iter().filter(|it| *it).count();
    if done == 4 {
        return Markup::default();
    }
    let link = |label: &str, url: &str| html! { a.button.small href=(url) { (label) } };
    let test_text = match test {
        Some(it) if it.is_running() => html! { "It continues if you close this page." },
        Some(it) if it.succeeded() => backups::sentence(&it.summary),
        Some(it) => {
            html! { (badge(Tone::Bad, "Failed")) " " (backups::sentence(&it.error)) ". " (backups::sentence(&it.hint)) }
        }
        None => {
            html! { "Restores a new backup into temporary space. Your apps’ data is not changed." }
        }
    };
    let test_control = html! {
        @if test.is_some_and(BackupOperation::is_running) { a href="/ui/backups" { (badge(Tone::Info, "Running")) } }
        @else if has_app && state.has_backups { (backups::test_button().small()) }
        @else { small.muted { "Needs an app and backups" } }
    };
    let steps = [
        (
            has_app,
            "First app",
            html! { @if !has_app { "From the catalog, a Compose file or a git repository." } },
            link("Choose an app", "/ui/apps/new"),
        ),
        (
            state.has_backups,
            "Backups",
            html! { @if !state.has_backups { "Encrypted copies of your apps and their data." } },
            link("Set up backups", "/ui/backups/setup?next=/ui/"),
        ),
        (
            has_alerts,
            "Alerts",
            html! { @if !has_alerts { "A message when an app crashes or a backup fails." } },
            link("Set up alerts", "/ui/alerts/new?next=/ui/"),
        ),
        (is_tested, "Test restore", test_text, test_control),
    ];
    let aside = html! { small.muted { (done) " of 4 done" } (Action::new("Dismiss", "/ui/checklist/dismiss").quiet().small()) };
    let rows = html! {
        ul.rows.checklist id="checklist" {
            @for (is_done, title, text, control) in steps {
                li {
                    div { strong { (title) } p.muted { (text) } }
                    @if is_done { (badge(Tone::Good, "Done")) } @else { (control) }
                }
            }
        }
    };
    card_with("First steps", &aside, &rows)
}

async fn read(cx: &Context) -> Option<(Checklist, AlertStatus)> {
    if !cx.allows(Permission::Management) {
        return None;
    }
    let state = cluster::from_node(cx, v1::checklist()).await.ok().filter(|it| !it.is_dismissed)?;
    Some((state, cluster::from_node(cx, v1::alerts()).await.ok()?))
}

async fn dismiss(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::dismiss_checklist()).await?;
    Ok(Outcome::done("The pages Backups and Alerts have the same steps."))
}
