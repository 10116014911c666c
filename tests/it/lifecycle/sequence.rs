//! The actions, the random sequences of them, and the shortening of a sequence that fails.

use std::fmt;

use super::apps::{App, DIRECTORY_APPS, Kind, SERVICES, SITE, STORES, app_of, store};
use super::containers::Verb;
use super::departures::{AUTOMATIC, Departure};
use super::failover::Source;
use super::host::{Disk, DiskFault};
use super::projects::Change;
use crate::agent::cluster::rng::Rng;

/// The first seed that also has commands for single services.
const FIRST_SERVICE_SEED: u64 = 1000;
/// The first seed that also changes the records of projects.
const FIRST_PROJECT_SEED: u64 = 2000;
/// The first seed whose actions are about the project from git.
const FIRST_GIT_SEED: u64 = 3000;
/// The first seed that has failovers, and no project from git.
const FIRST_FAILOVER_SEED: u64 = 4000;
/// The first seed that also puts apps to sleep.
const FIRST_SLEEP_SEED: u64 = 5000;
/// The first seed that also turns user namespaces off and on.
const FIRST_TOGGLE_SEED: u64 = 6000;
/// The first seed that also undoes changes.
const FIRST_UNDO_SEED: u64 = 7000;
/// The first seed whose actions are about the app with automatic failover.
const FIRST_DEPARTURE_SEED: u64 = 8000;

/// Every action is valid in every state, so that any step can be removed from a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Up(App),
    Stop(App),
    Down(App),
    DownWithVolumes(App),
    /// Runs a command for one service of a running job.
    Compose(Verb, &'static str),
    Project(Change, App),
    /// Deploys a new commit of the project from git.
    GoodPush,
    BadPush,
    /// Updates a service.
    GoodUpdate(&'static str),
    BadUpdate(&'static str),
    /// Undoes the last update.
    Rollback(App),
    /// Undoes the last change with its data, and confirms every risk but older code.
    Undo(App),
    /// Undoes the last change without its data, and confirms every risk.
    UndoDefinition(App),
    Backup,
    /// Restores the job from the newest good backup, or from the one this many before it.
    Restore(App, usize),
    /// Restores the volume of a store.
    RestoreVolume(&'static str),
    /// Puts back the newest trash entry.
    PutBack(App),
    Prune,
    /// Moves the job to the other host.
    Move(App),
    /// Starts the job from its standby copy on the other host.
    Failover(App, Source),
    Sleep(App),
    Wake(App),
    /// Replaces both hosts with empty ones, and restores the newest good backup.
    Rebuild,
    Cancel,
    CollectGarbage,
    /// Kills the agent of a host.
    Kill(usize),
    Reboot(usize),
    /// Reboots the server's host, whose services take longer to stop than a node may be silent.
    SlowShutdown,
    /// Reboots a host, whose disks are mounted after its agent has started.
    LateDisks(usize),
    /// Breaks a disk on the host of an app.
    Break(App, Disk, DiskFault),
    /// Takes a host out of service on purpose, and brings it back.
    Depart(usize, Departure),
    /// Makes the client's volumes read-only until the app with automatic failover has left.
    DiskFailure,
    TargetDown,
    Repair,
}

impl Action {
    /// Returns the app that the action changes.
    pub(super) fn app(self) -> Option<App> {
        match self {
            Self::Up(app)
            | Self::Stop(app)
            | Self::Down(app)
            | Self::DownWithVolumes(app)
            | Self::Rollback(app)
            | Self::Undo(app)
            | Self::UndoDefinition(app)
            | Self::Restore(app, _)
            | Self::Sleep(app)
            | Self::Wake(app)
            | Self::PutBack(app)
            | Self::Project(_, app)
            | Self::Failover(app, _)
            | Self::Move(app) => Some(app),
            Self::GoodUpdate(service) | Self::BadUpdate(service) | Self::Compose(_, service) => {
                Some(app_of(service))
            }
            Self::Depart(..) | Self::DiskFailure => Some(AUTOMATIC),
            Self::GoodPush | Self::BadPush => Some(SITE),
            Self::RestoreVolume(name) => Some(store(name).app()),
            _ => None,
        }
    }

    /// Returns the action that ends the outage that this one begins.
    fn remedy(self) -> Option<Self> {
        match self {
            Self::Stop(app)
            | Self::Down(app)
            | Self::DownWithVolumes(app)
            | Self::Project(Change::Delete, app) => Some(Self::Up(app)),
            Self::Project(Change::Stop, app) => Some(Self::Project(Change::Start, app)),
            Self::Compose(Verb::Stop | Verb::Kill, it) => Some(Self::Compose(Verb::Start, it)),
            Self::Compose(Verb::Pause, it) => Some(Self::Compose(Verb::Unpause, it)),
            Self::Compose(
                Verb::Remove | Verb::RemoveWithVolumes | Verb::Down | Verb::DownWithVolumes,
                it,
            ) => Some(Self::Up(app_of(it))),
            // A job with a dump is restored as stopped.
            Self::Rebuild => Some(Self::Up("shop")),
            Self::Break(..) | Self::TargetDown => Some(Self::Repair),
            _ => None,
        }
    }
}

/// Actions that run at once, each after its delay in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step(pub(super) Vec<(Action, u64)>);

impl Step {
    pub(super) fn of(action: Action) -> Self {
        Self(vec![(action, 0)])
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.0[0].0)?;
        self.0[1..].iter().try_for_each(|(it, ms)| write!(formatter, ", after {ms} ms {it:?}"))
    }
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[usize::try_from(rng.below(all.len() as u64)).unwrap()]
}

/// Draws an action, which is about `app` if it is about any.
fn draw(rng: &mut Rng, seed: u64, app: App, is_second: bool) -> Action {
    let services: Vec<_> = SERVICES.iter().filter(|it| it.1 == app).map(|it| it.0).collect();
    let named: Vec<_> = STORES.iter().filter(|it| it.kind == Kind::Named).collect();
    let (service, host) = (pick(rng, &services), pick(rng, &[0, 0, 1]));
    let disk = if app == "photos" { Disk::Archive } else { Disk::Volumes };
    // Each action has a weight as the first of a step, and one as the second.
    let mut weighted = vec![
        (Action::Up(app), 1, 2),
        (Action::Stop(app), 2, 3),
        (Action::Down(app), 1, 2),
        (Action::DownWithVolumes(app), 2, 2),
        (Action::GoodUpdate(service), 4, 1),
        (Action::BadUpdate(service), 5, 1),
        (Action::Rollback(app), 2, 0),
        (Action::Backup, 6, 2),
        (Action::Restore(app, pick(rng, &[0, 0, 1])), 5, 1),
        (Action::RestoreVolume(pick(rng, &named).name()), 2, 0),
        (Action::PutBack(app), 2, 0),
        (Action::Prune, 2, 1),
        (Action::Move(app), 5, 1),
        (Action::Rebuild, 1, 0),
        (Action::Cancel, 0, 2),
        (Action::CollectGarbage, 1, 2),
        (Action::Kill(host), 1, 4),
        (Action::Reboot(host), 2, 3),
        (Action::Break(app, disk, DiskFault::Missing), 3, 0),
        (Action::Break(app, disk, DiskFault::Full), 2, 1),
        (Action::TargetDown, 1, 1),
    ];
    let verbs = [
        (Verb::Stop, 7, 3),
        (Verb::Start, 1, 3),
        (Verb::Restart, 2, 2),
        (Verb::Kill, 2, 1),
        (Verb::Pause, 4, 2),
        (Verb::Unpause, 0, 1),
        (Verb::Remove, 2, 1),
        (Verb::RemoveWithVolumes, 1, 1),
        (Verb::Run, 3, 2),
        (Verb::Down, 2, 1),
        // Backups would drop the bind mounts of a service that leaves its project.
        (Verb::DownWithVolumes, usize::from(service != "library"), 0),
        (Verb::Recreate, 2, 1),
        (Verb::RenewVolumes, 1, 1),
    ];
    if seed >= FIRST_SERVICE_SEED {
        weighted.extend(
            verbs.map(|(verb, first, second)| (Action::Compose(verb, service), first, second)),
        );
    }
    let changes = [
        (Change::SaveText, 6, 2),
        (Change::SetValue, 8, 3),
        (Change::Revert, 6, 2),
        (Change::Stop, 4, 2),
        (Change::Start, 1, 2),
        (Change::Delete, 3, 1),
    ];
    if seed >= FIRST_PROJECT_SEED {
        weighted
            .extend(changes.map(|(it, first, second)| (Action::Project(it, app), first, second)));
    }
    let copies =
        |(it, first, second)| std::iter::repeat_n(it, if is_second { second } else { first });
    pick(rng, &weighted.into_iter().flat_map(copies).collect::<Vec<Action>>())
}

/// Draws an operation and then a push, or a push and then a fault or an operation.
fn draw_git_step(rng: &mut Rng) -> Step {
    use Action::{Backup, BadPush, CollectGarbage, GoodPush, Kill, Move, Project, Reboot, Restore};
    let (push, host) = (pick(rng, &[GoodPush, BadPush]), pick(rng, &[0, 0, 1]));
    let (restore, edit) = (Restore(SITE, 0), Project(Change::SetValue, SITE));
    let earlier = pick(rng, &[Backup, restore, Move(SITE), edit]);
    let later = pick(rng, &[Kill(host), Reboot(host), CollectGarbage, restore, Move(SITE), edit]);
    let delay = pick(rng, &[100, 300, 600, 1200, 2400]);
    match rng.below(4) {
        0 => Step::of(push),
        1 => Step::of(earlier),
        2 => Step(vec![(earlier, 0), (push, delay)]),
        _ => Step(vec![(push, 0), (later, delay)]),
    }
}

/// Draws a failover, alone or with a later fault or operation.
fn draw_failover_step(rng: &mut Rng, app: App) -> Step {
    use Action::{Backup, Cancel, CollectGarbage, Failover, Kill, Move, Reboot, Restore};
    let mut step = Step::of(Failover(app, pick(rng, &[Source::Healthy, Source::Rejected])));
    let host = pick(rng, &[0, 1]);
    let later =
        [Kill(host), Reboot(host), Cancel, CollectGarbage, Backup, Restore(app, 0), Move(app)];
    if rng.below(2) == 0 {
        step.0.push((pick(rng, &later), pick(rng, &[600, 1200, 1800, 2400])));
    }
    step
}

/// Draws a change, and then its undo, alone or with a later fault or operation.
fn draw_undo_steps(rng: &mut Rng) -> [Step; 2] {
    use Action::{
        Backup, BadUpdate, Cancel, CollectGarbage, GoodUpdate, Kill, Move, Project, Reboot,
        Restore, Undo, UndoDefinition,
    };
    let service = pick(rng, &["editor", "editor", "library", "cache", "db"]);
    let (app, update, host) = (app_of(service), GoodUpdate(service), pick(rng, &[0, 0, 1]));
    let edit = Project(Change::SetValue, app);
    let change =
        pick(rng, &[update, update, update, BadUpdate(service), edit, Restore(app, 0), Undo(app)]);
    let mut undo = Step::of(pick(rng, &[Undo(app), Undo(app), Undo(app), UndoDefinition(app)]));
    if rng.below(3) == 0 {
        let later =
            pick(rng, &[Kill(host), Reboot(host), Cancel, CollectGarbage, Backup, Move(app)]);
        undo.0.push((later, pick(rng, &[100, 300, 600, 1200, 2400])));
    }
    [Step::of(change), undo]
}

/// Draws a way to the client, an operation there, and an event that sends the app back.
fn draw_departure_steps(rng: &mut Rng) -> [Step; 3] {
    use Action::{
        Backup, BadUpdate, Depart, DiskFailure, Failover, GoodUpdate, Kill, Move, Restore,
    };
    use Departure::{Drain, Shutdown, StoppedAgent};
    let operations = [
        Backup,
        GoodUpdate("editor"),
        BadUpdate("editor"),
        Restore(AUTOMATIC, 0),
        Kill(1),
        Depart(0, Shutdown),
    ];
    [
        pick(rng, &[Move(AUTOMATIC), Failover(AUTOMATIC, Source::Healthy)]),
        pick(rng, &operations),
        pick(rng, &[Depart(1, Shutdown), Depart(1, StoppedAgent), Depart(1, Drain), DiskFailure]),
    ]
    .map(Step::of)
}

/// Returns the sequence of a seed. A longer one begins with the same steps.
pub(super) fn generate(seed: u64, length: usize) -> Vec<Step> {
    let rng = &mut Rng::new(seed);
    if seed >= FIRST_DEPARTURE_SEED {
        return std::iter::repeat_with(|| draw_departure_steps(rng))
            .flatten()
            .take(length)
            .collect();
    }
    let (mut steps, mut remedies, mut app) = (Vec::new(), Vec::new(), pick(rng, &DIRECTORY_APPS));
    // Slow boots run alone, between the other steps.
    let mut boots = Rng::new(!seed);
    while steps.len() < length {
        match boots.below(42) {
            0 | 1 => steps.push(Step::of(Action::SlowShutdown)),
            2 => steps.push(Step::of(Action::LateDisks(0))),
            3 => steps.push(Step::of(Action::LateDisks(1))),
            _ => {}
        }
        if rng.below(4) < remedies.len() as u64 {
            steps.push(Step::of(remedies.remove(0)));
            continue;
        }
        if seed >= FIRST_UNDO_SEED && rng.below(3) == 0 {
            steps.extend(draw_undo_steps(rng));
            continue;
        }
        if seed >= FIRST_TOGGLE_SEED && rng.below(3) == 0 {
            steps.push(Step::of(Action::Project(Change::ToggleNamespace, app)));
        }
        if seed >= FIRST_SLEEP_SEED && rng.below(3) == 0 {
            // `shop` has no network for a route.
            app = pick(rng, &["notes", "photos"]);
            steps.push(Step::of(Action::Sleep(app)));
            if rng.below(3) == 0 {
                let first =
                    pick(rng, &[Action::Backup, Action::Move(app), Action::Restore(app, 0)]);
                steps.push(Step(vec![
                    (first, 0),
                    (Action::Wake(app), pick(rng, &[100, 600, 1200])),
                ]));
            }
        }
        if seed >= FIRST_FAILOVER_SEED && rng.below(3) == 0 {
            // A directory that contains a mount point has no copy.
            app = pick(rng, &["notes", "shop"]);
            steps.push(draw_failover_step(rng, app));
            continue;
        }
        if (FIRST_GIT_SEED..FIRST_FAILOVER_SEED).contains(&seed) {
            steps.push(draw_git_step(rng));
            continue;
        }
        // Most faults need several actions on the same app.
        if rng.below(2) == 0 {
            app = pick(rng, &DIRECTORY_APPS);
        }
        let first = draw(rng, seed, app, false);
        let mut step = Step::of(first);
        let takes_time = first.app().is_some() || matches!(first, Action::Backup | Action::Prune);
        if takes_time && rng.below(3) == 0 {
            step.0.push((draw(rng, seed, app, true), pick(rng, &[0, 100, 300, 600, 1200, 2400])));
        }
        // Two updates would race for the tags in the registry.
        if step.0.iter().all(|it| matches!(it.0, Action::GoodUpdate(_) | Action::BadUpdate(_))) {
            step.0.truncate(1);
        }
        for remedy in step.0.iter().filter_map(|it| it.0.remedy()) {
            if !remedies.contains(&remedy) {
                remedies.push(remedy);
            }
        }
        steps.push(step);
    }
    steps.truncate(length);
    steps
}

/// Removes ever smaller runs of steps before the last one, as long as the rest `fails`.
pub(super) fn shrink(mut steps: Vec<usize>, mut fails: impl FnMut(&[usize]) -> bool) -> Vec<usize> {
    let mut size = steps.len().saturating_sub(1);
    while size > 0 {
        let mut start = 0;
        while start + 1 < steps.len() {
            let end = (start + size).min(steps.len() - 1);
            let rest = [&steps[..start], &steps[end..]].concat();
            if fails(&rest) {
                steps = rest;
            } else {
                start = end;
            }
        }
        size /= 2;
    }
    steps
}

#[test]
fn shrinking_leaves_the_steps_that_a_failure_needs() {
    for needed in [&[39][..], &[0, 39], &[7, 8, 31, 39]] {
        let fails = |steps: &[usize]| needed.iter().all(|it| steps.contains(it));
        assert_eq!(shrink((0..40).collect(), fails), needed);
    }
}
