//! The notice about a project's change that is in progress, or that has failed.

use std::time::Duration;

use maud::{Markup, html};
use stead_compose::record::{Version, View};
use stead_plan::api::{self, Progress, Status};

use super::{for_app, history, message, nanos, url};
use crate::context::Context;
use crate::html::{Tone, format, notice};

/// The list of changes has no blocking query.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the notice about the requested project, which has no `view` before its first version.
/// After a failed request there is none, so that the project is still shown.
pub(super) async fn latest(cx: &Context, view: Option<&View>) -> Option<Markup> {
    let current = &view.map(|it| it.summary.version.clone()).unwrap_or_default();
    let all = cx.api.call(for_app(cx, api::changes())).await.ok()?;
    let change = all.iter().find(|it| it.status == Status::Running).or_else(|| all.first())?;
    let (tone, title) = heading(change, current)?;
    let body = html! { p { (message(&change.text)) } small { "Started " (format::ago(change.started, cx.now)) }
    @if change.status != Status::Running {
        .buttons {
            @if current.number == 0 {
                a.button.small href="/ui/apps/new" { "Add it again" }
            } @else {
                @if let Some((view, offer)) = view.zip(change.offer) {
                    (history::button(cx, view, "Return the data too").field("to", offer.version.to_string()))
                }
                a.button.small href=(url(cx, "/logs")) { "Read the logs" }
                a.button.small href=(url(cx, "/history")) { "See what changed" }
            }
        }
    } };
    Some(html! { #change role="status" { (notice(tone, title, &body)) } })
}

fn heading(change: &Progress, current: &Version) -> Option<(Tone, &'static str)> {
    // A rollback is a version too.
    let (tone, title, rollbacks) = match change.status {
        Status::Running => return Some((Tone::Info, "A change is in progress")),
        Status::Applied | Status::Held | Status::Superseded => return None,
        Status::Refused => (Tone::Warning, "The last change was not applied", 0),
        Status::Failed => (Tone::Bad, "The last change failed", 0),
        Status::RolledBack if change.is_down => (Tone::Bad, "The app is down after a rollback", 1),
        Status::RolledBack => (Tone::Warning, "The last change failed, and was rolled back", 1),
        Status::Abandoned => (Tone::Bad, "The last change and its rollback failed", 1),
    };
    let is_latest = match &change.applied {
        Some(applied) => (1..=applied.version.saturating_add(rollbacks)).contains(&current.number),
        None => nanos(current.time) <= change.started,
    };
    is_latest.then_some((tone, title))
}

#[cfg(test)]
mod tests {
    use stead_compose::record::Applied;

    use super::*;

    #[test]
    fn a_failure_is_shown_until_a_later_version() {
        let is_shown = |status, version: Option<u64>, number, time| {
            let applied = version.map(|version| Applied { version, ..Applied::default() });
            let change = Progress { status, applied, started: nanos(10), ..Progress::default() };
            heading(&change, &Version { number, time, ..Version::default() }).is_some()
        };
        assert!(is_shown(Status::Refused, None, 1, 9) && !is_shown(Status::Refused, None, 2, 11));
        assert!(is_shown(Status::RolledBack, Some(2), 3, 11));
        assert!(!is_shown(Status::RolledBack, Some(2), 4, 11));
        assert!(!is_shown(Status::Failed, Some(2), 3, 11));
    }
}
