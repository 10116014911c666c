//! Three servers and two nodes, each with its own clock, and one job with automatic failover.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use stead_model::{MonotonicTime, Nanos, NodeId};

use crate::fencing::{Grant, Ledger, RENEWAL_INTERVAL};
use crate::machine::{Action, Event, Machine, Task};
use crate::phases::FailoverPhase as Phase;

const TICK: Duration = Duration::from_millis(250);
/// Time from a deadline until the last process has exited.
const KILL_TIME: Duration = Duration::from_secs(1);
/// The owner's limit for a node that was stopped cleanly.
const GRACE: Duration = Duration::from_mins(2);

#[derive(Default)]
pub(super) struct Clock {
    /// In percent of the true rate.
    pub rate: u32,
    now: Duration,
}

/// The replicated state.
#[derive(Clone, Copy, Default)]
pub(super) struct State {
    /// The current allocation. Its node is `alloc % 2`.
    pub alloc: usize,
    revoked: Option<usize>,
    /// The journal of the failover, with the allocation that it replaces.
    pub failover: Option<(Phase, usize)>,
    /// Whether that failover copies the last writes.
    is_planned: bool,
    /// The node whose tasks it has stopped.
    blocked: Option<usize>,
    /// Number of failovers from an older copy.
    pub losses: usize,
}

#[derive(Default)]
pub(super) struct Server {
    pub clock: Clock,
    /// A deposed leader keeps both, and goes on receiving requests.
    ledger: Option<Ledger>,
    state: State,
}

#[derive(Default)]
pub(super) struct Node {
    pub clock: Clock,
    /// The agent is frozen, dead or partitioned until this time.
    pub silent_until: Duration,
    pub is_running: bool,
    /// Its disk fails until this time.
    pub broken_until: Duration,
    /// The length of the absence that follows the handover.
    departure: Option<Duration>,
    /// The flag that the servers have.
    is_leaving: bool,
    boot: u32,
    alloc: Option<usize>,
    deadline: Duration,
    next_request: Duration,
    exit_at: Option<Duration>,
}

impl Node {
    pub(super) fn reboot(&mut self) {
        let clock = Clock { rate: self.clock.rate, now: Duration::ZERO };
        *self = Self { clock, boot: self.boot + 1, alloc: self.alloc, ..Self::default() };
    }
}

#[derive(Clone, Copy)]
enum Stage {
    Sent,
    Recorded,
    Confirmed,
    Decided(Grant),
}

/// Each stage can be delayed, as by a pause of the server.
struct Request {
    server: usize,
    alloc: usize,
    boot: u32,
    sent: Duration,
    stage: Stage,
    due: Duration,
}

/// The part of a failover that a change of the leader loses.
struct Run {
    machine: Machine<Phase>,
    phase: Phase,
    /// The next one is last.
    actions: Vec<Action<Phase>>,
    expiry: Option<Duration>,
}

pub(super) struct World {
    pub rng: SmallRng,
    /// The true time, which no host can read.
    pub now: Duration,
    /// Probability that a step of a request is delayed, or that one of a failover fails.
    pub fault_rate: f64,
    pub servers: [Server; 3],
    pub nodes: [Node; 2],
    pub state: State,
    pub no_quorum_until: Duration,
    leader: usize,
    /// The last allocation that has run. A node is not lost before its first request.
    started: Option<usize>,
    requests: Vec<Request>,
    run: Option<Run>,
}

fn node_id(alloc: usize) -> NodeId {
    ["a", "b"][alloc % 2].into()
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut clock = || Clock {
            rate: [90, 100, 110][rng.random_range(0..3)],
            now: Duration::from_secs(rng.random_range(0..1_000_000)),
        };
        let servers = [(); 3].map(|()| Server { clock: clock(), ..Server::default() });
        let nodes = [(); 2].map(|()| Node { clock: clock(), ..Node::default() });
        Self {
            rng,
            now: Duration::ZERO,
            fault_rate: 0.0,
            servers,
            nodes,
            state: State::default(),
            no_quorum_until: Duration::ZERO,
            leader: 0,
            started: None,
            requests: Vec::new(),
            run: None,
        }
    }

    /// Begins a new term, perhaps with the same leader.
    pub(super) fn elect(&mut self, duration: Duration) {
        self.leader = self.rng.random_range(0..3);
        (self.servers[self.leader].ledger, self.run) = (None, None);
        self.no_quorum_until = self.now + duration;
    }

    pub(super) fn request_failover(&mut self) {
        self.state.is_planned &= self.state.failover.is_some();
        self.state.failover.get_or_insert((Phase::Queued, self.state.alloc));
    }

    /// Stops an agent cleanly, after a handover if the other node can take the job.
    pub(super) fn depart(&mut self, index: usize, absence: Duration) {
        if self.now < self.nodes[index].silent_until {
            return;
        }
        (self.nodes[index].departure, self.nodes[index].is_leaving) = (Some(absence), true);
        if self.state.alloc % 2 == index
            && self.state.failover.is_none()
            && self.is_usable(1 - index)
            && !self.nodes[1 - index].is_leaving
        {
            self.request_failover();
            self.state.is_planned = true;
        }
    }

    fn is_usable(&self, index: usize) -> bool {
        self.now >= self.nodes[index].silent_until.max(self.nodes[index].broken_until)
    }

    /// Returns whether a node runs an allocation whose data has failed over.
    pub(super) fn has_stale_writer(&self) -> bool {
        self.nodes.iter().any(|it| it.is_running && it.alloc != Some(self.state.alloc))
    }

    pub(super) fn tick(&mut self) {
        self.now += TICK;
        let servers = self.servers.iter_mut().map(|it| &mut it.clock);
        for clock in servers.chain(self.nodes.iter_mut().map(|it| &mut it.clock)) {
            clock.now += TICK * clock.rate / 100;
        }
        if self.now >= self.no_quorum_until {
            self.lead();
        }
        let mut requests = std::mem::take(&mut self.requests);
        requests.retain_mut(|it| self.now < it.due || self.advance(it).is_some());
        self.requests = requests;
        for index in 0..2 {
            self.run_node(index);
        }
    }

    fn run_node(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.is_running && node.deadline <= node.clock.now {
            node.exit_at.get_or_insert(self.now + KILL_TIME);
        }
        node.is_running &= node.exit_at.take_if(|at| *at <= self.now).is_none();
        if self.now < node.silent_until {
            return;
        }
        if let Some(absence) = node.departure.take_if(|_| self.state.failover.is_none()) {
            node.silent_until = self.now + absence;
            return;
        }
        if node.is_leaving && node.departure.is_none() {
            // A new agent registers before its first request.
            (node.is_leaving, node.next_request) = (false, node.clock.now + RENEWAL_INTERVAL);
        }
        if self.now < node.broken_until {
            node.deadline = Duration::ZERO;
            return;
        }
        if self.state.blocked == Some(index) {
            (node.is_running, node.alloc, node.deadline) = (false, None, Duration::ZERO);
            return;
        }
        // A node keeps a replaced allocation until it gets a new one.
        if self.state.alloc % 2 == index && node.alloc != Some(self.state.alloc) {
            (node.alloc, node.deadline) = (Some(self.state.alloc), Duration::ZERO);
        }
        node.is_running |= node.clock.now < node.deadline;
        if node.is_running {
            self.started = self.started.max(node.alloc);
        }
        let Some(alloc) = node.alloc.filter(|_| node.next_request <= node.clock.now) else {
            return;
        };
        node.next_request = node.clock.now + RENEWAL_INTERVAL;
        let is_misdirected = self.rng.random_bool(self.fault_rate);
        let server = if is_misdirected { self.rng.random_range(0..3) } else { self.leader };
        let (boot, sent) = (node.boot, node.clock.now);
        self.requests.push(Request {
            server,
            alloc,
            boot,
            sent,
            stage: Stage::Sent,
            due: self.now,
        });
    }

    /// Returns `None` when the request has ended.
    fn advance(&mut self, request: &mut Request) -> Option<()> {
        if self.rng.random_bool(self.fault_rate) {
            request.due = self.now + Duration::from_secs(self.rng.random_range(0..60));
            return Some(());
        }
        let Server { clock, ledger, state } = &mut self.servers[request.server];
        let has_quorum = request.server == self.leader && self.now >= self.no_quorum_until;
        request.stage = match request.stage {
            Stage::Sent => {
                ledger.as_mut()?.record(&node_id(request.alloc), clock.now);
                Stage::Recorded
            }
            Stage::Recorded => has_quorum.then_some(Stage::Confirmed)?,
            Stage::Confirmed if state.revoked == Some(request.alloc % 2) => {
                Stage::Decided(Grant::Revoked)
            }
            Stage::Confirmed if state.alloc == request.alloc => Stage::Decided(Grant::Run),
            Stage::Confirmed => Stage::Decided(Grant::Finish),
            Stage::Decided(grant) => {
                let node = &mut self.nodes[request.alloc % 2];
                if self.now < node.silent_until {
                    return Some(());
                }
                if (node.boot, node.alloc) == (request.boot, Some(request.alloc)) {
                    node.deadline = grant.deadline(node.deadline, request.sent, node.clock.now)?;
                }
                return None;
            }
        };
        Some(())
    }

    fn lead(&mut self) {
        let Server { clock, ledger, .. } = &mut self.servers[self.leader];
        let ledger = ledger.get_or_insert_with(|| Ledger::new(clock.now));
        let has_started = self.started == Some(self.state.alloc);
        let node = &self.nodes[self.state.alloc % 2];
        let reports_fault = (node.silent_until..node.broken_until).contains(&self.now);
        let is_overdue = ledger.is_overdue(
            &node_id(self.state.alloc),
            clock.now,
            node.is_leaving.then_some(GRACE),
        );
        if (is_overdue || reports_fault) && has_started {
            self.request_failover();
        }
        if let Some((phase, alloc)) = self.state.failover {
            self.run = self.drive(phase, alloc);
        }
        self.servers[self.leader].state = self.state;
    }

    /// Executes the machine's actions up to one task.
    fn drive(&mut self, phase: Phase, alloc: usize) -> Option<Run> {
        let now = MonotonicTime(Nanos::from_std(self.servers[self.leader].clock.now).0);
        let resume =
            || Run { machine: Machine::new(phase), phase, actions: Vec::new(), expiry: None };
        let mut run = self.run.take().unwrap_or_else(resume);
        let event = loop {
            match run.actions.pop() {
                None => break Event::Resumed,
                Some(Action::Enter(phase, _)) => run.phase = phase,
                Some(Action::SetStuck(_)) => {}
                Some(Action::Exit) => {
                    assert_eq!(self.state.revoked, None, "a revocation outlives its failover");
                    self.state.failover = None;
                    return None;
                }
                Some(Action::Run(task, delay)) => {
                    let Some(event) = self.execute(task, &mut run, alloc) else {
                        run.actions.push(Action::Run(task, delay));
                        return Some(run);
                    };
                    let is_transient = self.rng.random_bool(0.5);
                    let failure = Event::Failed { text: String::new(), is_transient };
                    break if self.rng.random_bool(self.fault_rate) { failure } else { event };
                }
            }
        };
        (run.actions, run.expiry) = (run.machine.step(event, now), None);
        run.actions.reverse();
        Some(run)
    }

    /// Returns `None` while the task waits.
    fn execute(&mut self, task: Task, run: &mut Run, alloc: usize) -> Option<Event<Phase>> {
        if task == Task::Journal {
            self.state.failover = Some((run.phase, alloc));
        }
        if task != Task::Perform {
            return Some(Event::Done(None));
        }
        let next = crate::phases::Phase::rule(run.phase).next;
        match run.phase {
            Phase::Queued if self.state.is_planned => return Some(Event::Done(Some(Phase::Drain))),
            Phase::Drain if !self.is_usable(alloc % 2) => {
                return Some(Event::Failed { text: String::new(), is_transient: false });
            }
            Phase::Drain => {
                self.state.blocked = Some(alloc % 2);
                self.nodes[alloc % 2].alloc.is_none().then_some(())?;
            }
            Phase::Queued => return Some(Event::Done(Some(Phase::Fence))),
            Phase::Fence => {
                self.state.revoked = Some(alloc % 2);
                let Server { clock, ledger, .. } = &self.servers[self.leader];
                let expiry = ledger.as_ref()?.expiry(&node_id(alloc));
                if clock.now < *run.expiry.get_or_insert(expiry) {
                    return None;
                }
            }
            Phase::Switch | Phase::LateSwitch => {
                self.state.losses +=
                    usize::from(self.state.alloc == alloc && !self.state.is_planned);
                (self.state.alloc, self.state.revoked, self.state.blocked) =
                    (alloc + 1, None, None);
            }
            Phase::Undo => (self.state.revoked, self.state.blocked) = (None, None),
            _ => {}
        }
        Some(Event::Done(next.get(self.rng.random_range(0..next.len().max(1))).copied()))
    }
}
