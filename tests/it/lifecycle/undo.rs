//! The undo of a change, and the invariant that older code meets newer data only if confirmed.

use serde_json::{Value, json};
use stead_plan::api::{Plan, Request, Undo};
use stead_plan::risk::{Consent, Kind, Risk};

use super::apps::{App, Store};
use super::model::Trace;
use super::perform::{Failure, Outcome, request, result, with_plan};
use super::projects::Change;
use super::records::{Records, select};
use super::sequence::Action;
use super::world::{World, items};
use super::writers::Writers;

/// Confirms the risks of the plan, and older code only with `keeps_data`.
pub(super) fn perform(world: &World, app: App, keeps_data: bool) -> Outcome {
    let undo = Some(Undo { keeps_data, ..Undo::default() });
    let mut body = Request { undo, ..Request::default() };
    let plan = request(world, "PUT", &format!("changes/plan?job={app}"), &json!(body))?;
    let Plan { mut risks, target, .. } = serde_json::from_value(plan).unwrap();
    // `Action::Restore` covers the return to a backup.
    if target.is_some_and(|it| it.version.is_none()) {
        return Err(Failure::Skipped);
    }
    risks.retain(|it| keeps_data || it.kind != Kind::OlderCode);
    body.consent = Consent::Given(risks.iter().map(Risk::id).collect());
    let path = format!("changes?job={app}");
    let progress = |first: &Value| {
        if first["ID"] == "" {
            return first.clone();
        }
        items(&world.get(&path)).find(|it| it["ID"] == first["ID"]).cloned().unwrap_or_default()
    };
    let started = request(world, "PUT", &path, &json!(body));
    let outcome = started.and_then(|it| result("applied", || progress(&it["Progress"])));
    let stays = |text: &str| text.starts_with("failed") || text.starts_with("superseded");
    let outcome = outcome.map_err(|failure| match failure {
        // An undo that has started its services is not rolled back.
        Failure::Reported(text) if stays(&text) => Failure::Unknown(text),
        other => other,
    });
    with_plan(&json!(risks), outcome)
}

/// Whether the action's plan has named older code, and the action has confirmed that.
fn confirms((action, outcome): &(Action, Outcome)) -> bool {
    use Action::{Project, PutBack, Restore, RestoreVolume, UndoDefinition};
    matches!(
        action,
        UndoDefinition(_)
            | PutBack(_)
            | Restore(..)
            | RestoreVolume(_)
            | Project(Change::Revert, _)
    ) && format!("{outcome:?}").contains("older code")
}

/// The records that older code may follow. A stopped app writes only some steps later.
#[derive(Default)]
pub(super) struct Downgrades(Records);

impl Downgrades {
    /// No record of this step follows one of newer code. Every running service has written one.
    pub(super) fn check(&mut self, trace: &Trace, live: &Records, writers: &Writers) {
        for (action, _) in trace.outcomes.iter().filter(|it| confirms(it)) {
            self.0.extend(select(&(live - &trace.after), |it| Some(it.app()) == action.app()));
        }
        // The Compose files exempt the other stores from restores.
        let all = select(live, Store::is_restored);
        for (last, next) in all.iter().zip(all.iter().skip(1)) {
            let is_new = trace.during.contains(next) || trace.after.contains(next);
            if is_new && last.0 == next.0 && !self.0.contains(last) {
                let (wrote, runs) = (writers.authors[&last.1], writers.authors[&next.1]);
                assert!(
                    runs >= wrote,
                    "older code runs on newer data: {runs:?} on {last:?} of {wrote:?}"
                );
            }
        }
    }
}
