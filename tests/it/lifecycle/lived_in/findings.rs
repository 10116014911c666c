//! The findings of a run, and their comparison with `known-failures.toml`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use serde::Deserialize;

use super::description::{App, app};
use super::operations::OPERATIONS;
use super::server::Apps;

/// Stands for the app in a finding that concerns none.
pub(super) const SERVER: &str = "server";
pub(super) const INSTALL: &str = "install";

/// A part of an operation's test. An audit follows each.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum Stage {
    /// Gives the operation something to work on, such as a backup.
    Prepare,
    #[default]
    Act,
    /// Starts the apps that were stopped, down or asleep.
    Start,
    Update,
    Backup,
    Undo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum Kind {
    /// An acknowledged row is missing.
    RowsLost,
    /// A row has stayed although its store should have gone back.
    RowsKept,
    /// The stores of an app have gone back to different instants.
    Torn,
    /// A successful backup lacks a store.
    NotBackedUp,
    /// A file of the owner is missing, or has another content, owner or mode.
    Files,
    /// A visitor outside a route's audience gets the app.
    Exposed,
    /// A visitor in a route's audience does not get the app.
    Unreachable,
    Version,
    /// A process has started that the owner's commands do not explain.
    Started,
    /// Data has gone back or stayed behind, and the plan did not name it.
    Unplanned,
    /// A good command has failed, or a failed update has succeeded.
    ExitCode,
    FalseAlert,
}

#[derive(Debug, Default, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) operation: String,
    pub(super) stage: Stage,
    pub(super) app: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} {}", self.operation, self.stage, self.app)
    }
}

pub(super) type Known = BTreeSet<(Place, Kind)>;

#[derive(Default)]
pub(super) struct Findings {
    /// The details of each finding.
    pub(super) found: BTreeMap<(Place, Kind), String>,
    /// The places at which a known failure must have occurred.
    pub(super) tested: BTreeSet<Place>,
}

impl Findings {
    /// Returns a line for each finding that is not known, and for each known failure that passed.
    pub(super) fn surprises(&self, known: &Known) -> Vec<String> {
        let new = self.found.iter().filter(|it| !known.contains(it.0));
        let new =
            new.map(|((place, kind), detail)| format!("new failure: {place} {kind:?}: {detail}"));
        let gone =
            known.iter().filter(|it| self.tested.contains(&it.0) && !self.found.contains_key(it));
        new.chain(gone.map(|(place, kind)| format!("known failure passes: {place} {kind:?}")))
            .collect()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    operations: Vec<String>,
    #[serde(default)]
    stage: Stage,
    apps: Vec<String>,
    kinds: Vec<Kind>,
}

pub(super) static KNOWN: LazyLock<Known> = LazyLock::new(read_known);

/// Returns those of `apps` for which `operation` itself has no known failure.
pub(super) fn passing(operation: &str, apps: Apps<'_>) -> Vec<&'static App> {
    let failures =
        KNOWN.iter().filter(|(it, _)| it.operation == operation && it.stage == Stage::Act);
    apps.iter().copied().filter(|app| failures.clone().all(|it| it.0.app != app.name)).collect()
}

fn read_known() -> Known {
    let mut known = Known::new();
    for (title, entry) in super::read_toml::<BTreeMap<String, Entry>>("known-failures.toml") {
        for operation in &entry.operations {
            let is_valid = operation == INSTALL
                || operation.starts_with("seed_")
                || OPERATIONS.iter().any(|it| it.name == operation);
            assert!(is_valid, "invalid operation `{operation}` in the known failure `{title}`");
            for name in &entry.apps {
                let app = if name == SERVER { name } else { &app(name).name };
                let place =
                    Place { operation: operation.clone(), stage: entry.stage, app: app.clone() };
                for kind in &entry.kinds {
                    assert!(
                        known.insert((place.clone(), *kind)),
                        "{place} {kind:?} is listed twice"
                    );
                }
            }
        }
    }
    known
}

#[test]
fn a_known_failure_excuses_one_finding_and_must_occur() {
    let place =
        |app: &str| Place { operation: "reboot".into(), stage: Stage::Act, app: app.into() };
    let known = ["fails", "passes", "untested"].map(|it| (place(it), Kind::Files)).into();
    let findings = Findings {
        found: [Kind::Files, Kind::Exposed].map(|it| ((place("fails"), it), "why".into())).into(),
        tested: ["fails", "passes"].map(place).into(),
    };
    assert_eq!(
        findings.surprises(&known),
        [
            "new failure: reboot Act fails Exposed: why",
            "known failure passes: reboot Act passes Files"
        ]
    );
}
