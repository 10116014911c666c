//! Fault injector: kills, pauses, partitions, moves and resizes the servers while clients run.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use stead_testkit::lab::{Agent, Lan, eventually};

use super::clients::request;
use super::rng::Rng;
use crate::agent::resize::{JOINS, leader, move_to};

/// The server that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The current leader.
    Leader,
    Index(usize),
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
    Partition,
    /// Kills the server and restarts it at another address.
    Move,
    /// Transfers leadership to the server.
    Lead,
}

/// One round of faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Round {
    pub faults: Vec<(Fault, Target)>,
    /// New number of voters.
    pub voters: Option<&'static str>,
    pub duration: Duration,
    /// Fault-free time after the round.
    pub pause: Duration,
}

/// Draws a random round.
pub(super) fn round(rng: &mut Rng) -> Round {
    let mut draw_fault = || {
        let target = match rng.below(2) {
            0 => Target::Leader,
            _ => Target::Index(usize::try_from(rng.below(3)).unwrap()),
        };
        let fault = match rng.below(9) {
            0..3 => Fault::Kill,
            3..5 => Fault::Pause,
            5 => Fault::Unplug,
            6 => Fault::Partition,
            7 => Fault::Lead,
            _ => Fault::Move,
        };
        (fault, target)
    };
    let mut faults = vec![draw_fault(), draw_fault()];
    // Mostly inject one fault. A move is always alone, so that the others can find the server
    // again.
    if rng.below(3) > 0 || faults.iter().any(|(fault, _)| *fault == Fault::Move) {
        faults.truncate(1);
    }
    let voters = match rng.below(6) {
        0 => Some("1"),
        1 | 2 => Some("3"),
        _ => None,
    };
    let duration = Duration::from_millis(200 + rng.below(3000));
    let pause = Duration::from_millis(200 + rng.below(2500));
    Round { faults, voters, duration, pause }
}

/// Sleeps for the full duration, despite spurious wake-ups.
fn wait(duration: Duration) {
    let end = Instant::now() + duration;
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
    pub(super) fn run(&mut self, round: &Round) {
        let started = Instant::now();
        if let Some(voters) = round.voters {
            self.cancel_resize();
            let at = &self.servers[usize::from(self.moves) % self.servers.len()];
            let mut command = at.command(&["operator", "grow", "-to", voters]);
            command.stdout(Stdio::null()).stderr(Stdio::null());
            self.growing = Some(at.on(|| command.spawn().unwrap()));
        }
        let injected: Vec<(Fault, usize)> =
            round.faults.iter().map(|(fault, target)| (*fault, self.position(*target))).collect();
        for (fault, position) in &injected {
            self.inject(*fault, *position);
        }
        eprintln!(
            "{:?} {injected:?} after {:?}, voters {:?}",
            self.start.elapsed(),
            started.elapsed(),
            round.voters
        );
        wait(round.duration);
        for (fault, position) in &injected {
            self.repair(*fault, *position);
        }
        wait(round.pause);
    }

    /// Kills a running `operator grow`. A change that it started still completes.
    pub(super) fn cancel_resize(&mut self) {
        if let Some(mut growing) = self.growing.take() {
            growing.kill().unwrap_or_default();
            growing.wait().unwrap();
        }
    }

    fn position(&self, target: Target) -> usize {
        match target {
            Target::Index(position) => position,
            Target::Leader => eventually("there is a leader", || {
                let leader = self.servers.iter().find_map(leader)?;
                self.servers.iter().position(|server| server.ip == leader)
            }),
        }
    }

    fn inject(&mut self, fault: Fault, position: usize) {
        match fault {
            Fault::Kill => self.servers[position].kill(),
            Fault::Pause => self.servers[position].signal(Signal::SIGSTOP),
            Fault::Unplug => self.lan.unplug(&self.servers[position]),
            Fault::Partition => self.route("replace", position),
            Fault::Lead => {
                let server = &self.servers[position];
                let to = format!("address={}:4647", server.ip);
                let path = format!("/v1/operator/raft/transfer-leadership?{to}");
                // The request may fail: the server may be a learner or unreachable.
                server.on(|| request("PUT", &path, ""));
            }
            Fault::Move => {
                self.moves += 1;
                let address = format!("10.88.0.{}", 100 + self.moves % 100);
                move_to(self.lan, &mut self.servers[position], &address, JOINS);
            }
        }
    }

    fn repair(&mut self, fault: Fault, position: usize) {
        match fault {
            Fault::Kill if self.servers[position].is_running() => {}
            Fault::Kill => self.servers[position].spawn(),
            Fault::Pause => self.servers[position].signal(Signal::SIGCONT),
            Fault::Unplug => self.lan.plug(&self.servers[position]),
            Fault::Partition => self.route("del", position),
            Fault::Move => self.servers[position].wait_for_leader(),
            Fault::Lead => {}
        }
    }

    /// Adds or removes blackhole routes between a server and the next one.
    fn route(&self, change: &str, position: usize) {
        let pair = [&self.servers[position], &self.servers[(position + 1) % self.servers.len()]];
        for [one, other] in [pair, [pair[1], pair[0]]] {
            one.namespace.sh(&format!("ip route {change} blackhole {} || true", other.ip));
        }
    }
}
