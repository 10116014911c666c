//! The expected records and backups, and the invariants that are checked after each step.

use std::collections::BTreeMap;

use super::apps::{APPS, App, DIRECTORY_APPS, Kind, SERVICES, SITE, STORES, Store, app_of};
use super::containers::{self, Mode, Verb};
use super::failover::Source;
use super::observe::{self, JobState, Observation};
use super::perform::{Failure, Outcome};
use super::projects;
use super::records::{Records, assert_within, select};
use super::sequence::{Action, Step};
use super::world::{World, text};

/// A backup that stead reported as a success.
pub(super) struct Backup {
    pub(super) id: String,
    /// The apps that were defined throughout it.
    apps: Vec<App>,
    records: Records,
}

pub(super) struct Model {
    /// The apps with a standby copy.
    pub(super) standbys: Vec<App>,
    /// Whether the sequence needs an app with automatic failover.
    pub(super) has_departures: bool,
    /// The apps that may sleep.
    pub(super) sleepers: Vec<App>,
    /// The state after the previous step.
    pub(super) seen: Observation,
    /// The build of the image that each service ran last.
    pub(super) builds: BTreeMap<&'static str, u32>,
    /// The records that the previous step ended with, one in each store of a running service.
    newest: Records,
    /// The acknowledged records, except those that were lost with a host or evicted from the trash.
    promised: Records,
    /// The service that the previous step has updated, with its build and records before that.
    updated: Option<(&'static str, u32, Records)>,
    /// Oldest first.
    backups: Vec<Backup>,
}

/// The events of one step.
pub(super) struct Trace {
    pub(super) outcomes: Vec<(Action, Outcome)>,
    /// The records that were acknowledged until the system had settled.
    pub(super) during: Records,
    /// Those that were acknowledged after that.
    pub(super) after: Records,
    /// The build of the image of each service that ran at the end.
    pub(super) builds: BTreeMap<&'static str, u32>,
    /// Whether a disk or the target was broken at the start.
    pub(super) had_fault: bool,
    /// Whether each host had a full disk.
    pub(super) was_full: [bool; 2],
}

/// The records that an action may take out of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Nothing,
    /// Those that were written during the action, which is undone.
    Recent,
    Everything,
}

fn reach(action: Action, outcome: &Outcome, store: &Store) -> Reach {
    let replaced = match outcome {
        Ok(_) | Err(Failure::Unknown(_)) => Reach::Everything,
        Err(Failure::Reported(_)) => Reach::Recent,
        Err(Failure::Skipped) => Reach::Nothing,
    };
    match action {
        Action::Rebuild => replaced,
        _ if action.app() != Some(store.app()) => Reach::Nothing,
        Action::DownWithVolumes(_) if store.volume().is_some() => replaced,
        Action::Compose(verb, service) if service == store.service => match verb {
            Verb::DownWithVolumes if store.volume().is_some() => replaced,
            Verb::RemoveWithVolumes | Verb::RenewVolumes if store.kind == Kind::Image => replaced,
            _ => Reach::Nothing,
        },
        Action::Restore(..) if store.kind != Kind::Excluded => replaced,
        Action::RestoreVolume(name) if name == store.name() => replaced,
        Action::Rollback(_) | Action::Undo(_) | Action::PutBack(_) => replaced,
        Action::BadPush => Reach::Recent,
        // New code that is interrupted is rolled back with its data.
        Action::GoodPush | Action::UndoDefinition(_) if outcome.is_err() => Reach::Recent,
        Action::Failover(_, Source::Rejected) | Action::DiskFailure => Reach::Recent,
        Action::BadUpdate(service) if service == store.service => Reach::Recent,
        Action::GoodUpdate(service) if service == store.service && outcome.is_err() => {
            Reach::Recent
        }
        _ => Reach::Nothing,
    }
}

impl Trace {
    fn reach(&self, store: &Store) -> Reach {
        self.outcomes.iter().map(|(action, outcome)| reach(*action, outcome, store)).max().unwrap()
    }

    /// Returns the number of actions that may have changed `app`.
    fn changes(&self, app: App) -> usize {
        let is_refusal =
            |it: &Outcome| matches!(it, Err(Failure::Reported(it)) if it.starts_with("409"));
        self.outcomes.iter().filter(|it| it.0.app() == Some(app) && !is_refusal(&it.1)).count()
    }
}

impl Model {
    pub(super) fn new(world: &World, steps: &[Step]) -> Self {
        let failovers =
            steps.iter().flat_map(|it| &it.0).filter(|it| matches!(it.0, Action::Failover(..)));
        let sleeps = steps
            .iter()
            .flat_map(|it| &it.0)
            .filter(|it| matches!(it.0, Action::Sleep(_) | Action::Wake(_)));
        let homes = BTreeMap::from(APPS.map(|app| (app, usize::from(app == "shop"))));
        Self {
            standbys: failovers.filter_map(|it| it.0.app()).collect(),
            has_departures: steps
                .iter()
                .flat_map(|it| &it.0)
                .any(|it| matches!(it.0, Action::Depart(..) | Action::DiskFailure)),
            sleepers: sleeps.filter_map(|it| it.0.app()).collect(),
            seen: Observation::take(world, homes),
            builds: BTreeMap::new(),
            newest: Records::new(),
            promised: Records::new(),
            updated: None,
            backups: Vec::new(),
        }
    }

    /// Returns the backup that an action restores.
    pub(super) fn source(&self, action: Action) -> Option<&Backup> {
        let age = if let Action::Restore(_, age) = action { age } else { 0 };
        let has_app = |it: &&Backup| action.app().is_none_or(|app| it.apps.contains(&app));
        self.backups.iter().rev().filter(has_app).take(age + 1).last()
    }

    /// Asserts the invariants, and advances the model.
    pub(super) fn check(&mut self, world: &World, trace: &Trace) {
        let now = Observation::take(world, self.seen.homes.clone());
        if let ([(action, Err(failure))], false) = (&trace.outcomes[..], trace.had_fault) {
            assert!(!self.must_succeed(*action), "an action fails without a cause: {failure:?}");
        }
        self.check_volumes(trace, &now);
        self.check_jobs(trace, &now);
        containers::check_modes(trace, &self.seen.modes, &now.modes);
        for (action, _) in trace.outcomes.iter().filter(|it| it.1.is_ok()) {
            if action.app().is_none_or(|app| trace.changes(app) == 1) {
                self.check_success(*action, &now);
            }
        }
        projects::check(world, trace, &now.modes);
        self.check_undo(trace, &now);
        self.check_images(trace, &now);
        self.check_promises(world, trace, &now);
        self.check_backups(world, trace, &now);
        self.seen = now;
    }

    /// Returns whether the action has to succeed when it runs alone on healthy hosts.
    fn must_succeed(&self, action: Action) -> bool {
        let runs = |app: App| self.seen.jobs[app] == JobState::Running;
        let modes = || self.seen.modes.iter().filter(|it| Some(app_of(it.0)) == action.app());
        match action {
            Action::Compose(verb, service) => {
                self.seen.modes.get(service).is_some_and(|mode| verb.applies_to(*mode))
            }
            Action::Up(_) if modes().any(|it| *it.1 == Mode::Paused) => false,
            Action::GoodUpdate(_) | Action::BadUpdate(_)
                if modes().any(|it| *it.1 != Mode::Running) =>
            {
                false
            }
            Action::Up(_) | Action::Down(_) | Action::DownWithVolumes(_) | Action::Prune => true,
            Action::Sleep(app) | Action::Wake(app) => {
                runs(app) && modes().all(|it| *it.1 == Mode::Running)
            }
            Action::Project(_, app) => self.seen.jobs[app] != JobState::Absent,
            // A host cannot be the standby while it has a path that was put back from its trash.
            Action::Failover(app, _)
                if !select(&self.seen.left_behind, |it| it.app() == app).is_empty() =>
            {
                false
            }
            // A directory that contains a mount point cannot move.
            Action::Move(app) | Action::Failover(app, _) => runs(app) && app != "photos",
            Action::GoodPush => self.seen.jobs[SITE] != JobState::Stopped,
            Action::Depart(..)
            | Action::DiskFailure
            | Action::Stop(_)
            | Action::BadPush
            | Action::GoodUpdate(_)
            | Action::BadUpdate(_) => action.app().is_some_and(runs),
            Action::Backup => DIRECTORY_APPS.into_iter().all(runs),
            Action::Restore(..) | Action::RestoreVolume(_) => self.source(action).is_some(),
            Action::PutBack(app) => self.seen.newest_in_trash(app).is_some(),
            _ => false,
        }
    }

    /// Records leave a volume only through an action on that volume.
    fn check_volumes(&self, trace: &Trace, now: &Observation) {
        let mut expected = select(&self.seen.live, |it| trace.reach(it) < Reach::Everything);
        expected.extend(select(&trace.during, |it| trace.reach(it) == Reach::Nothing));
        expected.extend(&trace.after);
        assert_within(&expected, &now.live, "records have left their volume");
    }

    /// A job starts, stops or disappears only on request.
    fn check_jobs(&self, trace: &Trace, now: &Observation) {
        for (app, state) in now.jobs.iter().filter(|(app, state)| self.seen.jobs[*app] != **state) {
            let explains = |(action, outcome): &(Action, Outcome)| match action {
                _ if matches!(outcome, Err(Failure::Reported(_) | Failure::Skipped)) => false,
                Action::Rebuild => true,
                _ if action.app() != Some(*app) => false,
                Action::GoodPush => self.seen.jobs[SITE] == JobState::Absent,
                Action::Up(_)
                | Action::Rollback(_)
                | Action::Undo(_)
                | Action::UndoDefinition(_) => *state == JobState::Running,
                Action::Compose(Verb::Recreate | Verb::RenewVolumes, _) => {
                    *state == JobState::Running
                }
                Action::Compose(Verb::DownWithVolumes, _) => *state != JobState::Running,
                Action::Project(change, _) => change.starts() == (*state == JobState::Running),
                Action::Stop(_) => *state == JobState::Stopped,
                Action::Down(_) | Action::DownWithVolumes(_) => *state != JobState::Running,
                Action::Restore(..) => *state != JobState::Absent,
                _ => false,
            };
            let is_explained = trace.outcomes.iter().any(explains);
            assert!(is_explained, "a job has changed by itself: {app} is {state:?}");
        }
    }

    /// A reported success has its effect.
    fn check_success(&self, action: Action, now: &Observation) {
        let restores = |is_selected: &dyn Fn(&Store) -> bool| {
            let is_restored = |it: &Store| it.is_restored() && is_selected(it);
            let saved = select(&self.source(action).unwrap().records, is_restored);
            assert_within(&saved, &now.live, "a successful restore lacks records");
            let remaining = select(&(&self.seen.live & &now.live), is_restored);
            assert_within(&remaining, &saved, "a successful restore has left newer records");
        };
        match action {
            Action::Restore(app, _) => restores(&|it| it.app() == app),
            Action::RestoreVolume(name) => restores(&|it| it.name() == name),
            Action::Rebuild => {
                restores(&|it| self.source(action).unwrap().apps.contains(&it.app()));
                let saved = &self.source(action).unwrap().records;
                for store in STORES.iter().filter(|it| it.kind == Kind::Bind) {
                    let is_saved = saved.iter().any(|it| it.0 == store.name());
                    let runs =
                        now.modes.get(store.service).is_some_and(|it| *it != Mode::Withdrawn);
                    assert!(is_saved || !runs, "a job is rebuilt without data: {}", store.target);
                }
            }
            Action::PutBack(app) => {
                let entry = &self.seen.newest_in_trash(app).unwrap().records;
                assert_within(entry, &(&now.live | &now.left_behind), "records were not put back");
            }
            Action::Move(app) | Action::Failover(app, _) => {
                assert_ne!(now.homes[app], self.seen.homes[app], "nothing moved");
            }
            Action::Project(it, app) => assert_eq!(now.jobs[app] == JobState::Running, it.starts()),
            Action::Up(app) => assert_eq!(now.jobs[app], JobState::Running),
            Action::Stop(app) | Action::Down(app) => assert_ne!(now.jobs[app], JobState::Running),
            _ => {}
        }
    }

    /// An undo right after an update succeeds, and returns the earlier image and records.
    fn check_undo(&mut self, trace: &Trace, now: &Observation) {
        match (self.updated.take(), &trace.outcomes[..]) {
            _ if trace.had_fault => {}
            // The snapshot of `library` lacks its excluded store.
            (_, [(Action::GoodUpdate(service), Ok(_))]) if *service != "library" => {
                let records = select(&self.seen.live, |it| it.app() == app_of(service));
                self.updated = Some((*service, self.builds[service], records));
            }
            (Some((service, build, records)), [(Action::Undo(app), outcome)])
                if *app == app_of(service) =>
            {
                assert!(outcome.is_ok(), "an update cannot be undone: {outcome:?}");
                assert!(
                    trace.builds.get(service) == Some(&build),
                    "an undo runs another image: {service}"
                );
                assert_within(&records, &now.live, "an undo lacks records");
            }
            _ => {}
        }
    }

    /// A running service changes its image only on request, and a rollback takes its data along.
    fn check_images(&mut self, trace: &Trace, now: &Observation) {
        if let [(Action::Compose(Verb::Run, service), Ok(output))] = &trace.outcomes[..]
            && let Some(build) = trace.builds.get(service)
        {
            let has_build = text(output).contains(&format!("BUILD={build}\n"));
            assert!(has_build, "a one-off container runs another image: {service}");
        }
        for (service, build) in &trace.builds {
            let (app, newest) =
                (app_of(service), select(&self.newest, |it| it.service == *service));
            if self.builds.insert(service, *build) == Some(*build) || newest.is_empty() {
                continue;
            }
            let explains = |(action, outcome): &(Action, Outcome)| match *action {
                Action::Rollback(it) if it == app => {
                    select(&newest, Store::is_restored).is_disjoint(&now.live)
                }
                _ if matches!(outcome, Err(Failure::Reported(_) | Failure::Skipped)) => false,
                Action::GoodUpdate(it) => it == *service,
                Action::Restore(it, _)
                | Action::PutBack(it)
                | Action::Undo(it)
                | Action::UndoDefinition(it) => it == app,
                other => other == Action::Rebuild,
            };
            assert!(
                trace.outcomes.iter().any(explains),
                "another image runs on the data: {service}"
            );
        }
        self.newest.clone_from(&trace.after);
    }

    /// Every acknowledged record is in a volume or a listed trash entry. A backup does not count,
    /// because a prune may remove it.
    fn check_promises(&mut self, world: &World, trace: &Trace, now: &Observation) {
        self.promised.extend(trace.during.iter().chain(&trace.after));
        if matches!(trace.outcomes[..], [(Action::Rebuild, Ok(_))]) {
            self.promised.clone_from(&now.live);
        }
        let mut kept = &now.live | &now.left_behind;
        kept.extend(now.trash.iter().flat_map(|it| &it.records));
        // A full disk evicts trash entries, including those of this step.
        let mut evicted = select(&(&self.seen.live | &trace.during), |it| {
            trace.was_full[self.seen.homes[it.app()]]
        });
        let entries = self.seen.trash.iter().filter(|it| trace.was_full[it.host]);
        evicted.extend(entries.flat_map(|it| &it.records));
        self.promised = &self.promised - &(&evicted - &kept);
        // The entries on a missing disk need not be listed.
        if !world.has_fault() {
            assert_within(&self.promised, &kept, "acknowledged records are lost");
        }
    }

    /// A successful backup has all earlier records, and a prune keeps the last one.
    fn check_backups(&mut self, world: &World, trace: &Trace, now: &Observation) {
        for (action, outcome) in &trace.outcomes {
            let (Action::Backup, Ok(report)) = (action, outcome) else { continue };
            let id = text(&report["ID"]).to_owned();
            let is_removed = |app| {
                let mut removals = vec![Action::Down(app), Action::DownWithVolumes(app)];
                let own = SERVICES.iter().filter(|it| it.1 == app);
                removals.extend(own.map(|it| Action::Compose(Verb::DownWithVolumes, it.0)));
                let is_collected = self.seen.jobs[app] == JobState::Stopped;
                let removes =
                    |it| removals.contains(&it) || (is_collected && it == Action::CollectGarbage);
                self.seen.jobs[app] == JobState::Absent
                    || trace.outcomes.iter().any(|it| removes(it.0))
            };
            let apps: Vec<App> = APPS.into_iter().filter(|app| !is_removed(*app)).collect();
            let expected = select(&self.seen.live, |it| {
                apps.contains(&it.app())
                    && it.kind != Kind::Excluded
                    && trace.reach(it) < Reach::Everything
            });
            // A backup also has the outdated copies that moves have left behind.
            let outdated = &(&self.seen.left_behind - &self.seen.live) - &now.live;
            let records = &observe::backup(world, &id) - &outdated;
            assert_within(&expected, &records, "a successful backup lacks records");
            self.backups.push(Backup { id, apps, records });
        }
        if trace.outcomes.iter().any(|it| it.0 == Action::Prune)
            && let Some(last) = self.backups.pop()
        {
            let records = observe::backup(world, &last.id);
            assert_within(&last.records, &records, "a prune has damaged the last good backup");
            self.backups = vec![last];
        }
    }
}
