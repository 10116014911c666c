//! The commands for one service, and the invariants of its container's state and files.

use std::collections::{BTreeMap, BTreeSet};

use super::apps::{APPS, SERVICES, app_of};
use super::departures::Departure;
use super::model::Trace;
use super::perform::{Failure, Outcome};
use super::projects::Change;
use super::sequence::Action;
use super::world::{World, items, text};
use super::writers::Writers;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Stop,
    Start,
    Restart,
    Kill,
    Pause,
    Unpause,
    Remove,
    RemoveWithVolumes,
    /// Prints the environment in a one-off container, which stays.
    Run,
    Down,
    DownWithVolumes,
    Recreate,
    RenewVolumes,
}

/// The desired state of a service of a running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Running,
    Paused,
    Stopped,
    Removed,
    /// It has no allocation.
    Withdrawn,
}

pub(super) type Modes = BTreeMap<&'static str, Mode>;

impl Mode {
    pub(super) fn has_process(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

impl Verb {
    pub(super) fn command(self, service: &str) -> String {
        let words = match self {
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Restart => "restart",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Unpause => "unpause",
            Self::Remove => "rm -sf",
            Self::RemoveWithVolumes => "rm -sfv",
            Self::Run => return format!("run {service} /bin/sh -c env"),
            Self::Down => "down",
            Self::DownWithVolumes => "down -v",
            Self::Recreate => "up --force-recreate",
            Self::RenewVolumes => "up -V",
        };
        format!("{words} {service}")
    }

    /// Returns the modes in which it may leave a service that it changes.
    fn results(self) -> &'static [Mode] {
        match self {
            Self::Stop | Self::Kill => &[Mode::Stopped],
            Self::Pause => &[Mode::Paused],
            Self::Remove => &[Mode::Removed],
            Self::RemoveWithVolumes => &[Mode::Removed, Mode::Withdrawn],
            Self::Down | Self::DownWithVolumes => &[Mode::Withdrawn],
            Self::Run => &[],
            _ => &[Mode::Running],
        }
    }

    /// Returns whether it must succeed, and have its result.
    pub(super) fn applies_to(self, mode: Mode) -> bool {
        match self {
            Self::Start => matches!(mode, Mode::Running | Mode::Stopped),
            Self::Pause => mode == Mode::Running,
            Self::Unpause => mode == Mode::Paused,
            Self::Stop | Self::Kill | Self::Restart | Self::Remove | Self::RemoveWithVolumes => {
                mode.has_process() || mode == Mode::Stopped
            }
            _ => true,
        }
    }

    fn keeps_files(self) -> bool {
        use Verb::{Kill, Pause, Restart, Run, Start, Stop, Unpause};
        matches!(self, Stop | Start | Restart | Kill | Pause | Unpause | Run)
    }
}

pub(super) fn modes(world: &World) -> Modes {
    let mut modes = Modes::new();
    for app in APPS {
        let job = world.get(&format!("job/{app}"));
        let containers = world.get(&format!("job/{app}/containers"));
        for (service, _) in SERVICES.into_iter().filter(|it| it.1 == app && job["Stop"] == false) {
            let group = items(&job["TaskGroups"]).find(|it| it["Name"] == service);
            let own = items(&containers).filter(|it| it["Service"] == service);
            let own = own.min_by_key(|it| it["IsLeaving"] == true);
            let mode = match own.map_or("", |it| text(&it["Hold"])) {
                _ if group.is_none_or(|it| it["Count"] == 0) => Mode::Withdrawn,
                "" => Mode::Running,
                "paused" => Mode::Paused,
                "removed" => Mode::Removed,
                _ => Mode::Stopped,
            };
            modes.insert(service, mode);
        }
    }
    modes
}

/// Fails while an alert is about a one-off container, or a service that the operator holds.
pub(super) fn check_alerts(world: &World, modes: &Modes) -> Result<(), String> {
    let held = modes.iter().filter(|it| *it.1 != Mode::Running);
    let mut subjects: Vec<_> = held.map(|it| format!(" task {}", it.0)).collect();
    subjects.push(".run-".to_owned());
    let active = world.get("alerts")["Active"].to_string();
    if subjects.iter().any(|it| active.contains(it)) { Err(active) } else { Ok(()) }
}

/// A service changes its mode only on request, and a successful request has its result.
pub(super) fn check_modes(trace: &Trace, before: &Modes, now: &Modes) {
    for (&service, &mode) in now {
        let Some(&old) = before.get(service) else { continue };
        let app = app_of(service);
        let explains = |(action, outcome): &(Action, Outcome)| match *action {
            _ if *outcome == Err(Failure::Skipped) => false,
            // A command of several steps may fail between them.
            Action::Compose(verb, it) => {
                it == service
                    && (verb.results().contains(&mode) || (outcome.is_err() && !verb.keeps_files()))
            }
            Action::Rebuild => true,
            // A pause ends with the process.
            Action::Reboot(_)
            | Action::SlowShutdown
            | Action::LateDisks(_)
            | Action::Depart(..) => (old, mode) == (Mode::Paused, Mode::Running),
            _ if action.app() != Some(app) => false,
            Action::Project(..) if mode == Mode::Withdrawn => true,
            Action::Up(_) | Action::Project(..) => mode == Mode::Running,
            Action::Undo(_) | Action::UndoDefinition(_) => {
                matches!(mode, Mode::Running | Mode::Withdrawn)
            }
            Action::Restore(..) if old == Mode::Withdrawn || mode == Mode::Withdrawn => true,
            _ => (old, mode) == (Mode::Paused, Mode::Running),
        };
        let is_explained = old == mode || trace.outcomes.iter().any(explains);
        assert!(is_explained, "a service has changed by itself: {service} is {mode:?}");
        let has_result = match trace.outcomes[..] {
            [(Action::Compose(verb, it), Ok(_))] if it == service && verb.applies_to(old) => {
                verb == Verb::Run || verb.results().contains(&mode)
            }
            [(Action::Up(it), Ok(_))] if it == app => mode.has_process(),
            _ => true,
        };
        assert!(has_result, "a successful command has no effect: {service} is {mode:?}");
    }
}

/// The services whose container has a file of the test outside its volumes.
#[derive(Default)]
pub(super) struct Files {
    marked: BTreeSet<&'static str>,
    /// Those whose marked container was removed.
    removed: BTreeSet<&'static str>,
    /// The apps whose stored text may differ from their directory's, which `up` deploys.
    edited: BTreeSet<&'static str>,
}

impl Files {
    /// A container's files last exactly until it is replaced.
    pub(super) fn check(&mut self, trace: &Trace, writers: &Writers) {
        for (action, outcome) in trace.outcomes.iter().filter(|it| it.1 != Err(Failure::Skipped)) {
            if let Action::Project(Change::SaveText, app) = *action {
                self.edited.insert(app);
            }
            self.marked.retain(|service| match *action {
                Action::Compose(verb, it) => it != *service || verb.keeps_files(),
                Action::Up(app) if self.edited.contains(app) => app != app_of(service),
                Action::Up(_) if !trace.had_fault && trace.outcomes.len() == 1 => true,
                Action::Rebuild | Action::Depart(_, Departure::Drain) => false,
                _ => action.app() != Some(app_of(service)),
            });
            if let (Action::Compose(verb, service), Ok(_)) = (*action, outcome)
                && !verb.keeps_files()
            {
                self.removed.insert(service);
            }
        }
        for (service, process) in writers.processes() {
            let file = process.join("root/marker");
            let (is_kept, is_new) = (!self.marked.insert(service), self.removed.remove(service));
            assert!(!is_kept || file.exists(), "a container has lost its files: {service}");
            assert!(!is_new || !file.exists(), "a new container has old files: {service}");
            super::user_namespaces::create_file(&process.join("root"), "marker");
        }
    }
}
