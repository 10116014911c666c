//! The changes of a project's record, and the invariant that the record describes the job.

use serde_json::{Value, json};

use super::apps::{APPS, App, app_of};
use super::containers::{Mode, Modes};
use super::model::Trace;
use super::perform::{Failure, Outcome, request};
use super::sequence::Action;
use super::user_namespaces;
use super::world::{World, items, text};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// Saves a new text on behalf of the project's source, as the deployment of a commit does.
    SaveText,
    SetValue,
    /// Turns the user namespace off or on.
    ToggleNamespace,
    /// Returns to the previous version.
    Revert,
    Stop,
    Start,
    /// Keeps the volumes.
    Delete,
}

impl Change {
    pub(super) fn starts(self) -> bool {
        !matches!(self, Self::Stop | Self::Delete)
    }
}

pub(super) fn perform(world: &World, change: Change, app: App) -> Outcome {
    let view = world.get(&format!("project/{app}"));
    let version = view["Summary"]["Version"]["Number"].as_u64().ok_or(Failure::Skipped)?;
    let command = match change {
        Change::SaveText => {
            let definition = &view["Definition"];
            let file = text(&definition["Files"]["compose.yaml"]).replace("${MARK", "+${MARK");
            let edit = json!({"Source": definition["Source"], "SetFiles": {"compose.yaml": file}});
            request(world, "PUT", &format!("project/{app}"), &edit)?;
            format!("apply {app}")
        }
        Change::SetValue => format!("env {app} MARK={version}"),
        Change::ToggleNamespace => format!("env {app} {}", user_namespaces::toggle(world, app)),
        Change::Revert => {
            let versions = world.get(&format!("project/{app}/versions"));
            format!("revert -yes {app} {}", versions[1]["Number"].as_u64().unwrap_or(version))
        }
        Change::Stop => format!("stop {app}"),
        Change::Start => format!("start {app}"),
        Change::Delete => format!("delete -yes {app}"),
    };
    world.cli(0, &format!("project {command}")).map(Value::from).map_err(Failure::Unknown)
}

/// After a successful action, saving an unchanged record would change no service.
pub(super) fn check(world: &World, trace: &Trace, modes: &Modes) {
    let [(action, Ok(_))] = trace.outcomes[..] else { return };
    let defines = matches!(action, Action::Up(_) | Action::Project(..) | Action::Restore(..));
    let follows = matches!(
        action,
        Action::Move(_)
            | Action::Failover(..)
            | Action::Depart(..)
            | Action::DiskFailure
            | Action::GoodUpdate(_)
            | Action::BadUpdate(_)
            | Action::Rollback(_)
            | Action::Undo(_)
            | Action::UndoDefinition(_)
            | Action::GoodPush
            | Action::BadPush
            | Action::Rebuild
    );
    for app in APPS.into_iter().filter(|app| action.app().is_none_or(|it| it == *app)) {
        let own = modes.iter().filter(|it| app_of(it.0) == app);
        let runs = own.map(|it| *it.1 == Mode::Running).min() == Some(true);
        if runs && (defines || follows) && !world.has_fault() {
            let plan = request(world, "PUT", &format!("project/{app}/plan"), &json!({})).unwrap();
            let is_unchanged = items(&plan["Lines"]).map(|it| it["Effect"] == "unchanged").min();
            assert!(is_unchanged == Some(true), "a record differs from its job: {plan}");
        }
    }
}
