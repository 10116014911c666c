//! Runs the state machine, the rules of all phases and the admission of leases in virtual time.
//!
//! Each seed runs three operations on one job at once, with changes of the leader, lost requests
//! and responses, outages, timeouts, cancellations, and an operator who starts the job. `model`
//! stands in for the effects of the phases.

mod fencing;
mod model;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use stead_model::{JobKey, MonotonicTime, Nanos};

use self::model::{App, Model, Work};
use crate::Lease;
use crate::machine::{Action, Admission, Event, Machine, Task, admission};
use crate::phases::{FailoverPhase, Leasing, Mode, MovePhase, RestorePhase, UpdatePhase};

/// Steps after which the faults end.
const FAULTY_STEPS: usize = 200;
const MAX_STEPS: usize = 2000;

struct World {
    rng: SmallRng,
    now: MonotonicTime,
    /// Probability of each kind of fault in one step.
    fault_rate: f64,
    /// The node does not respond before this time.
    outage_end: MonotonicTime,
    app: App,
    leases: Vec<Lease>,
}

impl World {
    fn fault(&mut self) -> bool {
        self.rng.random_bool(self.fault_rate)
    }
}

#[derive(Debug, Clone, Copy)]
struct Journal<P> {
    phase: P,
    has_succeeded: bool,
    is_abandoned: bool,
}

struct Run<P> {
    lease: Lease,
    stored: Journal<P>,
    work: Work,
    /// The remaining fields are lost in a crash.
    journal: Journal<P>,
    machine: Machine<P>,
    /// The actions to execute, the next one last.
    actions: Vec<Action<P>>,
}

/// A [`Run`] of any kind.
trait Simulated {
    /// Executes one action. Returns `false` after the exit.
    fn advance(&mut self, world: &mut World) -> bool;
    fn crash(&mut self, now: MonotonicTime);
    fn work(&self) -> &Work;
}

impl<P: Model> Run<P> {
    fn start(id: usize, world: &mut World) -> Box<dyn Simulated> {
        let mut lease = Lease::new(P::KIND, &id.to_string());
        lease.jobs.insert(JobKey::new("default", "app"));
        let journal = Journal { phase: P::FIRST, has_succeeded: false, is_abandoned: false };
        let work = Work { is_bad: world.rng.random_bool(0.4), ..Work::default() };
        let machine = Machine::new(P::FIRST);
        let mut run = Self { lease, stored: journal, work, journal, machine, actions: Vec::new() };
        run.feed(Event::Requested, world.now);
        Box::new(run)
    }

    fn feed(&mut self, event: Event<P>, now: MonotonicTime) {
        self.actions = self.machine.step(event, now);
        self.actions.reverse();
    }

    /// Returns `None` while the task waits.
    fn execute(&mut self, task: Task, world: &mut World) -> Option<Event<P>> {
        let lost = || Some(Event::Failed { text: String::new(), is_transient: true });
        let has_lease = world.leases.iter().any(|it| it.id == self.lease.id);
        match task {
            _ if world.fault() => return lost(),
            Task::Acquire => match admission(&world.leases, &self.lease) {
                Admission::Granted if has_lease => {}
                Admission::Granted => world.leases.push(self.lease.clone()),
                Admission::Wait => return None,
                Admission::Refused(text) => {
                    return Some(Event::Failed { text, is_transient: false });
                }
            },
            Task::Release => world.leases.retain(|it| it.id != self.lease.id),
            Task::Journal => {
                (self.stored, self.work.is_abandoned) = (self.journal, self.journal.is_abandoned);
                if self.work.is_abandoned {
                    // The operator now selects an image that matches the data.
                    world.app.image = world.app.image.max(world.app.volume.format);
                }
            }
            Task::Perform => {
                assert_eq!(self.stored.phase, self.journal.phase, "the phase is not journaled");
                for effect in self.stored.phase.effects() {
                    if world.now < world.outage_end || world.fault() {
                        return lost();
                    }
                    if !effect.apply(&mut world.app, &mut self.work, has_lease) {
                        return Some(Event::Failed { text: String::new(), is_transient: false });
                    }
                    world.app.write();
                }
            }
        }
        let next = self.stored.phase.rule().next.first().filter(|_| task == Task::Perform);
        if world.fault() { lost() } else { Some(Event::Done(next.copied())) }
    }
}

impl<P: Model> Simulated for Run<P> {
    fn advance(&mut self, world: &mut World) -> bool {
        match self.actions.pop().expect("a step ends with a task or the exit") {
            Action::Enter(phase, cause) => {
                let left = std::mem::replace(&mut self.journal.phase, phase);
                self.journal.has_succeeded |= cause.is_none() && left == P::DECISIVE;
                self.journal.is_abandoned |= cause.is_some() && left.rule().mode == Mode::Required;
            }
            Action::SetStuck(_) if world.fault() => {}
            Action::SetStuck(is_stuck) => {
                for lease in world.leases.iter_mut().filter(|it| it.id == self.lease.id) {
                    lease.is_stuck = is_stuck;
                }
            }
            Action::Run(task, delay) => {
                world.now = world.now.plus(Nanos::from_std(delay));
                // A task that is dropped may have had any part of its effect.
                match self.execute(task, world) {
                    _ if world.now >= self.machine.deadline() => {
                        let rule = self.journal.phase.rule();
                        let is_bounded = rule.leasing != Leasing::Held || rule.fallback.is_some();
                        assert!(is_bounded, "{:?} keeps its lease forever", self.journal.phase);
                        self.feed(Event::TimedOut, world.now);
                    }
                    _ if self.machine.can_cancel() && world.fault() => {
                        self.feed(Event::Cancelled, world.now);
                    }
                    Some(event) => self.feed(event, world.now),
                    None => self.actions.push(Action::Run(task, delay)),
                }
            }
            Action::Exit => {
                let Self { stored, work, .. } = self;
                assert!(!stored.phase.is_active() && work.copy.is_none(), "{stored:?} {work:?}");
                let is_true = stored.has_succeeded == P::has_changed(work) && !work.is_paused;
                assert!(is_true || stored.is_abandoned, "false result: {stored:?} {work:?}");
                return false;
            }
        }
        true
    }

    fn crash(&mut self, now: MonotonicTime) {
        (self.journal, self.machine) = (self.stored, Machine::new(self.stored.phase));
        self.feed(Event::Resumed, now);
    }

    fn work(&self) -> &Work {
        &self.work
    }
}

/// Runs one seed, with an additional crash after the action `crash_after`. Returns the number of
/// actions.
fn simulate(seed: u64, crash_after: Option<usize>) -> usize {
    let mut rng = SmallRng::seed_from_u64(seed);
    let fault_rate = [0.0, 0.005, 0.02, 0.1][rng.random_range(0..4)];
    let (now, app) = (MonotonicTime(0), App { is_wanted: true, ..App::default() });
    let world = &mut World { rng, now, fault_rate, outage_end: now, app, leases: Vec::new() };
    let kinds = [
        Run::<RestorePhase>::start,
        Run::<UpdatePhase>::start,
        Run::<MovePhase>::start,
        Run::<FailoverPhase>::start,
    ];
    let mut runs: Vec<_> =
        (0..3).map(|id| kinds[world.rng.random_range(0..kinds.len())](id, world)).collect();
    for step in 0..MAX_STEPS {
        if runs.is_empty() {
            assert_eq!(world.leases, [], "a lease outlives its operation");
            return step;
        }
        if step == FAULTY_STEPS {
            (world.fault_rate, world.outage_end) = (0.0, world.now);
        }
        let index = world.rng.random_range(0..runs.len());
        if !runs[index].advance(world) {
            runs.swap_remove(index);
        }
        let fault = world.fault().then(|| world.rng.random_range(0..6));
        if matches!(fault, Some(0..=2)) || crash_after == Some(step) {
            for run in &mut runs {
                run.crash(world.now);
            }
        }
        match fault {
            Some(3 | 4) => world.outage_end = world.now.plus(Nanos::from_secs(60)),
            Some(5) => world.now = world.now.plus(Nanos::from_secs(8 * 86_400)),
            _ => {}
        }
        world.app.is_wanted |= world.leases.is_empty();
        if step % 4 == 0 {
            world.app.write();
        }
        let copies = runs.iter().filter_map(|run| run.work().copy).chain([world.app.volume]);
        let kept = copies.fold(world.app.trash, |all, copy| all | copy.records);
        assert_eq!(kept, world.app.acknowledged, "a record is lost");
        assert!(world.leases.len() <= 1, "two operations hold the job");
    }
    panic!("the operations do not settle");
}

fn check(seed: u64, crash_after: Option<usize>) -> usize {
    let result = std::panic::catch_unwind(|| simulate(seed, crash_after));
    result.unwrap_or_else(|_| panic!("seed {seed} fails with a crash after {crash_after:?}"))
}

#[test]
fn a_crash_after_any_action_loses_nothing() {
    for seed in 0..100 {
        for action in 0..check(seed, None) {
            check(seed, Some(action));
        }
    }
}

#[test]
fn a_hundred_thousand_seeds_lose_nothing_and_settle() {
    for seed in 0..100_000 {
        check(seed, None);
    }
}
