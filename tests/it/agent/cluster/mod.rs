//! Linearizability test of a three-server cluster under faults.
//!
//! Clients on all hosts write and read variables and jobs while [`nemesis`] kills, pauses,
//! partitions, moves and resizes the servers. [`checker`] then verifies that a single server
//! without failures could have produced every response. That applies to default reads on any
//! server. Reads with `?stale` may be old, but must return only committed values.
//!
//! For a longer run:
//!
//! ```sh
//! STEAD_TEST_CLUSTER_SECONDS=60 STEAD_TEST_CLUSTER_SEED=7 cargo test --test it linearizable
//! ```
//!
//! The seed repeats the faults and the requests, apart from timing.

mod checker;
mod clients;
mod history;
mod nemesis;
pub(crate) mod rng;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use checker::check;
use clients::{Client, Recorder, request};
use history::{Operation, Outcome, Request};
use nemesis::Nemesis;
use rng::Rng;
use stead_testkit::lab::{Agent, CLIENT, Lan, Nodes, eventually};

use super::resize::{JOINS, leader};
use crate::STEAD;

/// Concurrent clients, spread evenly over the hosts.
const CLIENTS: usize = 6;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Starts three voting servers.
pub(super) fn three(lan: &Lan) -> Vec<Agent> {
    let mut servers = vec![lan.server(), lan.agent("server", JOINS), lan.agent("server", JOINS)];
    servers[1..].iter_mut().for_each(Agent::spawn);
    servers[0].ok(&["operator", "grow", "-to", "3"]);
    servers
}

/// Stops the clients on drop, also when the test fails.
struct Closing<'a>(&'a Recorder);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[test]
fn three_servers_are_linearizable_under_faults() {
    let Some(lan) = Lan::new(STEAD) else { return };
    run_with_faults(&lan, &mut three(&lan));
}

#[test]
#[ignore = "long: repeats the test above with a client on each server"]
fn three_nodes_in_a_mesh_are_linearizable_under_faults() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    lab.lan.extra = CLIENT;
    lab.nodes = three(&lab.lan);
    lab.await_mesh(3);
    run_with_faults(&lab.lan, &mut lab.nodes);
    // New keys need new handshakes, at the addresses to which the servers have moved.
    lab.server().ok(&["mesh", "rotate"]);
    lab.await_mesh(3);
}

fn run_with_faults(lan: &Lan, servers: &mut [Agent]) {
    let duration = Duration::from_secs(setting("STEAD_TEST_CLUSTER_SECONDS").unwrap_or(15));
    let seed = setting("STEAD_TEST_CLUSTER_SEED").unwrap_or_else(|| std::process::id().into());
    eprintln!("STEAD_TEST_CLUSTER_SEED={seed}");
    let mut rng = Rng::new(seed);
    let recorder = Recorder::new();
    std::thread::scope(|scope| {
        let closing = Closing(&recorder);
        for number in 0..CLIENTS {
            let network = servers[number % servers.len()].namespace.clone();
            let (client, rng) = (Client { number, recorder: &recorder }, rng.split());
            scope.spawn(move || network.run(|| client.work(rng)));
        }
        let servers = &mut *servers;
        let start = Instant::now();
        let mut nemesis = Nemesis { lan, servers, start, moves: 0, growing: None };
        while start.elapsed() < duration {
            nemesis.run(&nemesis::round(&mut rng));
        }
        nemesis.cancel_resize();
        drop(closing);
    });
    servers.iter().for_each(Agent::wait_for_leader);
    let keys: BTreeSet<String> = recorder.history().into_iter().map(|one| one.key).collect();
    for (number, server) in servers.iter().enumerate() {
        let client = Client { number: CLIENTS + number, recorder: &recorder };
        let mine = keys
            .iter()
            .enumerate()
            .filter(|(at, key)| !key.contains("/once/") || at % servers.len() == number);
        server.on(|| {
            for (_, key) in mine {
                let find = || {
                    Some(client.request(key, Request::Get))
                        .filter(|outcome| *outcome != Outcome::Unknown)
                };
                eventually("the final read succeeds", find);
            }
        });
    }
    let history = recorder.history();
    print_summary(&history);
    wait_until_converged(servers);
    if let Err(violation) = check(&history) {
        panic!("STEAD_TEST_CLUSTER_SEED={seed}: {violation:?}");
    }
    assert_detects_planted_violations(history);
}

/// Measures how long writes are unavailable after the leader is killed.
#[test]
#[ignore = "measurement, not a test"]
fn measure_leader_failover() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let body = r#"{"Items": {"k": "v"}}"#;
    let is_written = || request("PUT", "/v1/var/a", body).is_some_and(|(status, _)| status == 200);
    let mut waits = Vec::new();
    for _ in 0..setting("STEAD_TEST_CLUSTER_KILLS").unwrap_or(20) {
        let leads = eventually("all servers report the same leader", || {
            let known = servers.iter().map(leader).collect::<Option<BTreeSet<_>>>()?;
            let leads = |server: &Agent| known.len() == 1 && known.contains(&server.ip);
            servers.iter().position(leads)
        });
        let asked = (leads + 1) % servers.len();
        servers[asked].on(|| eventually("writes succeed", || is_written().then_some(())));
        servers[leads].kill();
        let killed = Instant::now();
        servers[asked]
            .on(|| eventually("a new leader accepts writes", || is_written().then_some(())));
        waits.push(killed.elapsed());
        servers[leads].spawn();
    }
    waits.sort();
    let at = |percent: usize| waits[(waits.len() * percent).div_ceil(100) - 1];
    eprintln!("{} kills: p50 {:?}, p90 {:?}, p99 {:?}", waits.len(), at(50), at(90), at(99));
}

/// Waits until every server has the same rows with the same indexes.
fn wait_until_converged(servers: &[Agent]) {
    for path in ["/v1/vars?stale", "/v1/jobs?stale"] {
        eventually(&format!("all servers have the same {path}"), || {
            let held = servers.iter().map(|server| server.on(|| request("GET", path, "")));
            let held = held.collect::<Option<Vec<_>>>()?;
            held.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
        });
    }
}

/// Prints the operation counts and asserts that some write succeeded.
fn print_summary(history: &[Operation]) {
    let count = |is: fn(&Operation) -> bool| history.iter().filter(|one| is(one)).count();
    let written = count(|one| matches!(one.outcome, Outcome::Written(_)));
    let unanswered = count(|one| one.outcome == Outcome::Unknown);
    eprintln!(
        "{} operations, {written} writes acknowledged, {unanswered} without a response",
        history.len()
    );
    assert!(written > 0);
}

/// Plants a lost write and a stale read in the history, and asserts that the checker rejects each.
fn assert_detects_planted_violations(history: Vec<Operation>) {
    // Use an acknowledged write, because an unacknowledged one may legitimately be lost.
    let written: BTreeSet<u64> = history
        .iter()
        .filter_map(
            |one| if let Outcome::Written(index) = one.outcome { Some(index) } else { None },
        )
        .collect();
    let finds = |one: &Operation| match one.outcome {
        Outcome::Found(Some((_, index))) => one.request == Request::Get && written.contains(&index),
        Outcome::Found(None) | Outcome::Written(_) | Outcome::Unknown => false,
    };
    let last = history.iter().rposition(finds).unwrap();
    let mut lost = history.clone();
    lost[last].outcome = Outcome::Found(None);
    assert!(check(&lost).is_err());
    let mut stale = history;
    let found = |one: &Operation| match one.outcome {
        Outcome::Found(Some(version)) if one.request == Request::Get && one.key == "var/a" => {
            Some(version)
        }
        _ => None,
    };
    let first = stale.iter().find_map(found).unwrap();
    let last = stale.iter_mut().rev().find(|one| found(one).is_some()).unwrap();
    assert_ne!(found(last), Some(first));
    last.outcome = Outcome::Found(Some(first));
    assert!(check(&stale).is_err());
}
