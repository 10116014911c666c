//! Checks alerts in both directions: none without an injected fault, and one for each fault that a
//! backup or an update meets.

use std::collections::BTreeSet;

use serde_json::Value;

use super::apps::{App, app_of};
use super::departures::Departure;
use super::host::{Disk, DiskFault};
use super::model::Trace;
use super::observe::{JobState, Observation};
use super::sequence::Action;
use super::world::{World, items, text, until};
use crate::alerts::receiver::Receiver;

/// The events that the faults so far can explain. An alert may arrive some steps after its cause.
#[derive(Default)]
pub(super) struct Alerts {
    explained: Vec<&'static str>,
    /// The alerts whose cause was found, each with its start and its count.
    known: BTreeSet<String>,
    /// The number of steps since the last fault.
    calm_steps: usize,
    put_back: Vec<App>,
}

/// Steps without a fault after which the earlier ones explain nothing.
const CALM_STEPS: usize = 3;
const OUTAGE: [&str; 5] =
    ["crash-loop", "deployment-failed", "placement-failed", "update-failed", "update-rolled-back"];

impl Alerts {
    fn explains(&self, world: &World, alert: &Value) -> bool {
        // Data that was put back on a former node occupies the place of the standby copy.
        let is_occupied = |app: &App| {
            let status = || world.cli(0, &format!("job standby {app}")).unwrap_or_else(|it| it);
            text(&alert["Subject"]).starts_with(&format!("standby copy of job {app} "))
                && status().contains("is not empty")
        };
        self.explained.contains(&text(&alert["Event"])) || self.put_back.iter().any(is_occupied)
    }

    pub(super) fn check(
        &mut self,
        world: &World,
        receiver: &Receiver,
        trace: &Trace,
        seen: &Observation,
    ) {
        let before = self.explained.len();
        for (action, outcome) in &trace.outcomes {
            if let (Action::PutBack(app), Ok(_)) = (action, outcome) {
                self.put_back.push(app);
            }
            self.explained.extend(match action {
                Action::GoodUpdate(_) if outcome.is_ok() => {
                    vec!["update-applied", "update-available"]
                }
                Action::GoodUpdate(_) | Action::BadUpdate(_) | Action::Rollback(_) => vec![
                    "update-applied",
                    "update-available",
                    "update-failed",
                    "update-rolled-back",
                ],
                Action::BadPush => vec!["deployment-failed", "crash-loop"],
                Action::TargetDown => vec!["backup-failed"],
                Action::Depart(_, Departure::Drain) => vec!["backup-missing", "placement-failed"],
                Action::Failover(..) | Action::Depart(..) => vec!["node-lost", "backup-missing"],
                Action::Break(..) | Action::DiskFailure => {
                    [&OUTAGE[..], &["backup-failed", "backup-missing", "node-lost"]].concat()
                }
                Action::Kill(_) | Action::Reboot(_) | Action::Cancel
                    if trace.outcomes.len() > 1 =>
                {
                    [&OUTAGE[..], &["backup-failed"]].concat()
                }
                Action::SlowShutdown | Action::LateDisks(_) => vec!["node-lost", "crash-loop"],
                // A dump that covers its volume needs its task.
                Action::Backup
                    if outcome.is_err()
                        && (trace.outcomes.len() > 1 || seen.jobs["shop"] != JobState::Running) =>
                {
                    vec!["backup-failed"]
                }
                _ => Vec::new(),
            });
        }
        let recorded = world.get("alerts");
        // The agents also see the disks of the test's host.
        for alert in items(&recorded["Active"])
            .chain(items(&recorded["Recent"]))
            .filter(|it| it["Event"] != "disk-filling")
            // A script that turns a user namespace off has not confirmed that risk.
            .filter(|it| !text(&it["Detail"]).contains("loses its user namespace"))
        {
            let is_new = self
                .known
                .insert(["Title", "Since", "Count"].map(|key| alert[key].to_string()).concat());
            assert!(!is_new || self.explains(world, alert), "an alert has no cause: {alert}");
        }
        let is_calm = self.explained.len() == before && !world.has_fault();
        self.calm_steps = if is_calm { self.calm_steps + 1 } else { 0 };
        if self.calm_steps == CALM_STEPS {
            self.explained.clear();
        }
        for (event, part) in required(world, trace, seen) {
            let is_it = |it: &Value| {
                it["Event"] == event
                    && it["State"] != "resolved"
                    && text(&it["Title"]).contains(part)
            };
            let is_open = event != "backup-failed" || items(&recorded["Active"]).any(is_it);
            assert!(is_open, "a fault has no open alert: `{part}` is not in {recorded}");
            until(|| {
                receiver
                    .alerts()
                    .iter()
                    .any(is_it)
                    .then_some(())
                    .ok_or_else(|| format!("no alert has `{part}`"))
            });
        }
    }
}

/// Returns the event and a part of the title of each alert that the step must cause.
fn required(world: &World, trace: &Trace, seen: &Observation) -> Vec<(&'static str, &'static str)> {
    let lacks = |app, disk| {
        seen.jobs[app] == JobState::Running
            && world.host(seen.homes[app]).faults.get(&disk) == Some(&DiskFault::Missing)
    };
    match trace.outcomes[..] {
        [(Action::BadUpdate(service), Ok(_))] => vec![("update-rolled-back", app_of(service))],
        [(Action::Backup, _)] if world.repository() != world.target() => {
            vec![("backup-failed", "has saved nothing")]
        }
        [(Action::Backup, _)] => {
            let disks =
                [("photos", Disk::Archive, "of photos"), ("notes", Disk::Volumes, "of notes")];
            disks
                .into_iter()
                .filter(|it| lacks(it.0, it.1))
                .map(|it| ("backup-failed", it.2))
                .collect()
        }
        _ => Vec::new(),
    }
}
