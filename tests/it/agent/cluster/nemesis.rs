//! Fault injector: kills, pauses, partitions, moves and resizes the servers while clients run.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::clients::ask;
use super::rng::Dice;
use crate::agent::harness::{Agent, Lan};
use crate::agent::resize::{JOINS, leader, move_to};
use crate::e2e::eventually;

/// The server that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Whom {
    /// The current leader.
    Leader,
    Place(usize),
}

/// A temporary fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// Disconnects the server from all others.
    Unplug,
    /// Disconnects the server from the next one, while the third reaches both.
    Part,
    /// Kills the server and restarts it at another address.
    Move,
    /// Transfers leadership to the server.
    Lead,
}

/// One round of faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Turn {
    pub faults: Vec<(Fault, Whom)>,
    /// New number of voters.
    pub voters: Option<&'static str>,
    pub lasts: Duration,
    /// Fault-free time after the round.
    pub rests: Duration,
}

/// Draws a random round.
pub(super) fn turn(dice: &mut Dice) -> Turn {
    let mut befall = || {
        let whom = match dice.below(2) {
            0 => Whom::Leader,
            _ => Whom::Place(usize::try_from(dice.below(3)).unwrap()),
        };
        let fault = match dice.below(9) {
            0..3 => Fault::Kill,
            3..5 => Fault::Pause,
            5 => Fault::Unplug,
            6 => Fault::Part,
            7 => Fault::Lead,
            _ => Fault::Move,
        };
        (fault, whom)
    };
    let mut faults = vec![befall(), befall()];
    // Mostly inject one fault. A move is always alone, so that the others can find the server
    // again.
    if dice.below(3) > 0 || faults.iter().any(|(fault, _)| *fault == Fault::Move) {
        faults.truncate(1);
    }
    let voters = match dice.below(6) {
        0 => Some("1"),
        1 | 2 => Some("3"),
        _ => None,
    };
    let lasts = Duration::from_millis(200 + dice.below(3000));
    let rests = Duration::from_millis(200 + dice.below(2500));
    Turn { faults, voters, lasts, rests }
}

/// Sleeps for the full duration, despite spurious wake-ups.
fn wait(lasts: Duration) {
    let end = Instant::now() + lasts;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        std::thread::park_timeout(left);
    }
}

/// Injects faults into the servers.
pub(super) struct Nemesis<'a> {
    pub lan: &'a Lan,
    pub servers: &'a mut [Agent],
    pub start: Instant,
    /// Number of address changes so far.
    pub moves: u8,
    /// The running `operator grow` command.
    pub growing: Option<Child>,
}

impl Nemesis<'_> {
    /// Injects the round's faults, waits, and repairs them.
    pub(super) fn take(&mut self, turn: &Turn) {
        let started = Instant::now();
        if let Some(voters) = turn.voters {
            self.let_go();
            let at = &self.servers[usize::from(self.moves) % self.servers.len()];
            let mut command = at.command(&["operator", "grow", "-to", voters]);
            command.stdout(Stdio::null()).stderr(Stdio::null());
            self.growing = Some(at.on(|| command.spawn().unwrap()));
        }
        let befallen: Vec<(Fault, usize)> =
            turn.faults.iter().map(|(fault, whom)| (*fault, self.place(*whom))).collect();
        for (fault, place) in &befallen {
            self.inflict(*fault, *place);
        }
        eprintln!(
            "{:?} {befallen:?} after {:?}, voters {:?}",
            self.start.elapsed(),
            started.elapsed(),
            turn.voters
        );
        wait(turn.lasts);
        for (fault, place) in &befallen {
            self.cure(*fault, *place);
        }
        wait(turn.rests);
    }

    /// Kills a running `operator grow`. A change that it started still completes.
    pub(super) fn let_go(&mut self) {
        if let Some(mut growing) = self.growing.take() {
            growing.kill().unwrap_or_default();
            growing.wait().unwrap();
        }
    }

    fn place(&self, whom: Whom) -> usize {
        match whom {
            Whom::Place(place) => place,
            Whom::Leader => eventually("there is a leader", || {
                let leader = self.servers.iter().find_map(leader)?;
                self.servers.iter().position(|server| server.address == leader)
            }),
        }
    }

    fn inflict(&mut self, fault: Fault, place: usize) {
        match fault {
            Fault::Kill => self.servers[place].kill(),
            Fault::Pause => self.servers[place].signal(Signal::SIGSTOP),
            Fault::Unplug => self.lan.unplug(&self.servers[place]),
            Fault::Part => self.route("replace", place),
            Fault::Lead => {
                let server = &self.servers[place];
                let to = format!("address={}:4647", server.address);
                let path = format!("/v1/operator/raft/transfer-leadership?{to}");
                // The request may fail: the server may be a learner or unreachable.
                server.on(|| ask("PUT", &path, ""));
            }
            Fault::Move => {
                self.moves += 1;
                let address = format!("10.88.0.{}", 100 + self.moves % 100);
                move_to(self.lan, &mut self.servers[place], &address, JOINS);
            }
        }
    }

    fn cure(&mut self, fault: Fault, place: usize) {
        match fault {
            Fault::Kill if self.servers[place].is_running() => {}
            Fault::Kill => self.servers[place].launch(),
            Fault::Pause => self.servers[place].signal(Signal::SIGCONT),
            Fault::Unplug => self.lan.plug(&self.servers[place]),
            Fault::Part => self.route("del", place),
            Fault::Move => self.servers[place].answers(),
            Fault::Lead => {}
        }
    }

    /// Adds or removes blackhole routes between a server and the next one.
    fn route(&self, change: &str, place: usize) {
        let pair = [&self.servers[place], &self.servers[(place + 1) % self.servers.len()]];
        for [one, other] in [pair, [pair[1], pair[0]]] {
            one.namespace.sh(&format!("ip route {change} blackhole {} || true", other.address));
        }
    }
}
