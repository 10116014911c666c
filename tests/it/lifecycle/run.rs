//! Runs a sequence on a new system, while the apps write.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::apps::{APPS, SERVICES, STORES};
use super::host::DiskFault;
use super::model::{Model, Trace};
use super::observe::{self, JobState};
use super::perform::{Outcome, perform};
use super::records::select;
use super::sequence::{Action, Step};
use super::world::{World, items, until};
use super::writers::Writers;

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
    model: Model,
    writers: Writers,
}

/// Starts all apps, takes a backup, runs `steps` and repairs all faults. Prints each outcome.
pub(super) fn run(binary: &Path, label: &str, steps: &[Step]) -> Option<Violation> {
    let mut violation = None;
    World::with(binary, |world| {
        let mut begun = 0;
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut run = Run { world, model: Model::new(world), writers: Writers::default() };
            for action in APPS.map(Action::Up).into_iter().chain([Action::Backup]) {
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
        until(|| self.settled(start));
        let during = self.writers.take();
        self.writers.write();
        until(|| self.idle());
        let after = self.writers.take();
        for store in STORES.iter().filter(|it| self.writers.count(it.service) > 0) {
            let has_written = !select(&after, |it| it.target == store.target).is_empty();
            assert!(has_written || world.has_fault(), "an app cannot write: {}", store.target);
        }
        let builds = self.writers.builds();
        self.model.check(world, &Trace { outcomes, during, after, builds, had_fault, was_full });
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
                if start.elapsed() > OUTAGE {
                    world.repair();
                }
                thread::park_timeout(POLL_INTERVAL);
            }
            threads.into_iter().map(|it| it.join().unwrap_or_else(|it| resume_unwind(it))).collect()
        })
    }

    fn idle(&mut self) -> Result<(), String> {
        self.writers.poll(self.world);
        if self.writers.are_idle() { Ok(()) } else { Err("an app does not respond".to_owned()) }
    }

    /// Succeeds if no operation is left, and exactly the services of the running jobs run. While a
    /// disk is broken, they may wait.
    fn settled(&mut self, start: Instant) -> Result<(), String> {
        let world = self.world;
        if let Some(operation) = items(&world.get("operations")).next() {
            if start.elapsed() > OUTAGE {
                world.repair();
            }
            return Err(operation.to_string());
        }
        let jobs = observe::jobs(world);
        self.idle()?;
        let may_wait = (0..2).any(|host| !world.host(host).faults.is_empty());
        for (service, app) in SERVICES {
            let (state, count) = (jobs[app], self.writers.count(service));
            if count != usize::from(state == JobState::Running) && !(may_wait && count == 0) {
                return Err(format!("{app} is {state:?}, and {service} has {count} processes"));
            }
        }
        let deployments = world.get("deployments?filter=Status==%22running%22");
        let running = items(&deployments).next().filter(|_| !may_wait);
        running.map_or(Ok(()), |it| Err(it.to_string()))
    }
}
