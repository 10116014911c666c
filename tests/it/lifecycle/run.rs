//! Runs a sequence on a new system, while the apps write.

use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::alerts::Alerts;
use super::apps::{APPS, DIRECTORY_APPS, SERVICES, SITE, STORES};
use super::containers::{self, Files, Mode, Modes};
use super::host::DiskFault;
use super::model::{Model, Trace};
use super::network::Addresses;
use super::perform::{Outcome, perform};
use super::records::select;
use super::sequence::{Action, Step};
use super::world::{World, items, until};
use super::writers::Writers;
use super::{access, git, sleep, undo, user_namespaces};
use crate::alerts::receiver::Receiver;

/// Interval of the search for the apps' processes while actions run.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An action may wait for a broken disk or target. They are repaired this long after its start.
const OUTAGE: Duration = Duration::from_secs(8);

pub(super) struct Violation {
    /// The number of steps that began.
    pub(super) steps: usize,
    /// The invariant, a colon and the details.
    pub(super) message: String,
    pub(super) diagnosis: String,
}

struct Run<'a> {
    world: &'a World,
    receiver: &'a Receiver,
    alerts: Alerts,
    model: Model,
    writers: Writers,
    files: Files,
    downgrades: undo::Downgrades,
    addresses: Addresses,
    sleeping: sleep::Services,
}

/// Starts all apps, takes a backup, runs `steps` and repairs all faults. Prints each outcome.
pub(super) fn run(binary: &Path, label: &str, steps: &[Step]) -> Option<Violation> {
    let mut violation = None;
    World::with(binary, |world| {
        // Without a channel, the server looks for no problems.
        let receiver = Receiver::on(TcpListener::bind("10.0.0.1:8000").unwrap());
        world.cli(0, "alert add webhook http://10.0.0.1:8000").unwrap();
        let has_site = steps.iter().flat_map(|it| &it.0).any(|it| it.0.app() == Some(SITE));
        let _daemon = has_site.then(|| git::serve(&world.dir));
        let mut begun = 0;
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut run = Run {
                world,
                receiver: &receiver,
                alerts: Alerts::default(),
                model: Model::new(world, steps),
                writers: Writers::default(),
                files: Files::default(),
                downgrades: undo::Downgrades::default(),
                addresses: Addresses::default(),
                sleeping: sleep::Services::new(),
            };
            let starts = DIRECTORY_APPS.map(Action::Up).into_iter();
            for action in starts.chain(has_site.then_some(Action::GoodPush)).chain([Action::Backup])
            {
                run.step(&format!("{label}, setup"), &Step::of(action));
            }
            for (index, step) in steps.iter().enumerate() {
                begun += 1;
                run.step(&format!("{label}, step {index}"), step);
            }
            run.step(&format!("{label}, end"), &Step::of(Action::Repair));
        }));
        violation = result.err().map(|panic| Violation {
            steps: begun,
            message: panic.downcast_ref::<String>().cloned().unwrap_or_default(),
            diagnosis: world.diagnosis(),
        });
    });
    violation
}

impl Run<'_> {
    fn step(&mut self, label: &str, step: &Step) {
        let (world, start) = (self.world, Instant::now());
        let had_fault = world.has_fault();
        let mut was_full =
            [0, 1].map(|host| world.host(host).faults.values().any(|it| *it == DiskFault::Full));
        let outcomes = self.perform(step);
        for (action, outcome) in &outcomes {
            if let Action::Break(app, _, DiskFault::Full) = action {
                was_full[self.model.seen.homes[app]] = true;
            }
            let result = outcome.as_ref().map_or_else(|it| format!("{it:?}"), |_| "ok".into());
            eprintln!("{label}: {action:?} in {:.1?}: {result}", start.elapsed());
        }
        let slept = self.sleeping.clone();
        let is_rebuilt = matches!(outcomes[..], [(Action::Rebuild, Ok(_))]);
        let modes = until(|| {
            let modes = self.settled(start)?;
            // Until a rebuilt node reports, its containers have the state from the backup.
            let stale = self.sleeping.first().filter(|_| is_rebuilt);
            stale.map_or(Ok(modes), |it| Err(format!("{it} sleeps after a rebuild")))
        });
        sleep::check(&outcomes, &slept, &self.sleeping);
        let during = self.writers.take();
        self.writers.write();
        until(|| self.idle(&modes));
        let after = self.writers.take();
        for store in STORES.iter().filter(|it| self.writers.count(it.service) > 0) {
            let has_written = !select(&after, |it| it.target == store.target).is_empty();
            let is_paused = modes.get(store.service) == Some(&Mode::Paused);
            assert!(!(has_written && is_paused), "a paused app writes: {}", store.target);
            assert!(
                has_written || is_paused || world.has_fault(),
                "an app cannot write: {}",
                store.target
            );
        }
        let builds = self.writers.builds();
        let trace = Trace { outcomes, during, after, builds, had_fault, was_full };
        self.model.check(world, &trace);
        self.downgrades.check(&trace, &self.model.seen.live, &self.writers);
        self.alerts.check(world, self.receiver, &trace, &self.model.seen);
        git::check(world, &trace, &self.writers);
        user_namespaces::check(world, &trace, &self.writers);
        access::check(world, &self.writers, &modes);
        self.files.check(&trace, &self.writers);
        self.addresses.check(&trace, &self.writers, &self.model.seen.homes);
    }

    fn perform(&mut self, step: &Step) -> Vec<(Action, Outcome)> {
        let (world, model, start) = (self.world, &self.model, Instant::now());
        thread::scope(|scope| {
            let spawn = |&(action, delay_ms): &(Action, u64)| {
                scope.spawn(move || {
                    thread::park_timeout(Duration::from_millis(delay_ms));
                    (action, perform(world, model, action))
                })
            };
            let threads: Vec<_> = step.0.iter().map(spawn).collect();
            while !threads.iter().all(thread::ScopedJoinHandle::is_finished) {
                self.writers.poll(world);
                self.writers.write();
                // A disk failure lasts until its failover.
                if start.elapsed() > OUTAGE && step.0[0].0 != Action::DiskFailure {
                    world.repair();
                }
                thread::park_timeout(POLL_INTERVAL);
            }
            threads.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it))).collect()
        })
    }

    fn idle(&mut self, modes: &Modes) -> Result<(), String> {
        self.writers.poll(self.world);
        if self.writers.are_idle(modes) {
            Ok(())
        } else {
            Err("an app does not respond".to_owned())
        }
    }

    /// Succeeds if no operation is left, and exactly the wanted services have a process. While a
    /// disk is broken, they may wait.
    fn settled(&mut self, start: Instant) -> Result<Modes, String> {
        let world = self.world;
        // A change has no lease while it pulls images or awaits its verdict.
        let changes = APPS.map(|app| world.get(&format!("changes?job={app}")));
        let running = changes.iter().flat_map(items).filter(|it| it["Status"] == "running");
        let operations = world.get("operations");
        if let Some(operation) = running.chain(items(&operations)).next() {
            if start.elapsed() > OUTAGE {
                world.repair();
            }
            return Err(operation.to_string());
        }
        git::idle(world)?;
        let modes = containers::modes(world);
        self.idle(&modes)?;
        containers::check_alerts(world, &modes)?;
        self.sleeping = sleep::sleeping(world, &self.model.sleepers);
        let may_wait = (0..2).any(|host| !world.host(host).faults.is_empty());
        for (service, _) in SERVICES {
            let (mode, count) = (modes.get(service).copied(), self.writers.count(service));
            if count
                != usize::from(
                    mode.is_some_and(Mode::has_process) && !self.sleeping.contains(service),
                )
                && !(may_wait && count == 0)
            {
                return Err(format!("{service} is {mode:?}, and has {count} processes"));
            }
        }
        let deployments = world.get("deployments?filter=Status==%22running%22");
        let running = items(&deployments).next().filter(|_| !may_wait);
        running.map_or(Ok(modes), |it| Err(it.to_string()))
    }
}
