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
mod rng;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use checker::check;
use clients::{Client, Notebook, ask};
use history::{Act, Operation, Told};
use nemesis::Nemesis;
use rng::Dice;

use super::harness::{Agent, Lan};
use super::resize::{JOINS, leader};
use crate::e2e::eventually;

/// Concurrent clients, spread evenly over the hosts.
const CLIENTS: usize = 6;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Starts three voting servers.
pub(super) fn three(lan: &Lan) -> Vec<Agent> {
    let mut servers = vec![lan.server(), lan.agent("server", JOINS), lan.agent("server", JOINS)];
    servers[1..].iter_mut().for_each(Agent::launch);
    servers[0].ok(&["operator", "grow", "-to", "3"]);
    servers
}

/// Stops the clients on drop, also when the test fails.
struct Closing<'a>(&'a Notebook);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[test]
fn three_servers_keep_their_word() {
    let Some(lan) = Lan::new("three_servers_keep_their_word") else { return };
    let lasts = Duration::from_secs(setting("STEAD_TEST_CLUSTER_SECONDS").unwrap_or(15));
    let seed = setting("STEAD_TEST_CLUSTER_SEED").unwrap_or_else(|| std::process::id().into());
    eprintln!("STEAD_TEST_CLUSTER_SEED={seed}");
    let mut dice = Dice::new(seed);
    let mut servers = three(&lan);
    let notebook = Notebook::new();
    std::thread::scope(|scope| {
        let closing = Closing(&notebook);
        for number in 0..CLIENTS {
            let network = servers[number % servers.len()].namespace.clone();
            let (client, dice) = (Client { number, notebook: &notebook }, dice.split());
            scope.spawn(move || network.run(|| client.work(dice)));
        }
        let (lan, servers) = (&lan, &mut servers[..]);
        let start = Instant::now();
        let mut nemesis = Nemesis { lan, servers, start, moves: 0, growing: None };
        while start.elapsed() < lasts {
            nemesis.take(&nemesis::turn(&mut dice));
        }
        nemesis.let_go();
        drop(closing);
    });
    servers.iter().for_each(Agent::answers);
    let keys: BTreeSet<String> = notebook.history().into_iter().map(|one| one.key).collect();
    for (number, server) in servers.iter().enumerate() {
        let client = Client { number: CLIENTS + number, notebook: &notebook };
        let mine = keys
            .iter()
            .enumerate()
            .filter(|(at, key)| !key.contains("/once/") || at % servers.len() == number);
        server.on(|| {
            for (_, key) in mine {
                let find = || Some(client.ask(key, Act::Get)).filter(|told| *told != Told::Nothing);
                eventually("the final read succeeds", find);
            }
        });
    }
    let history = notebook.history();
    tell(&history);
    hold_the_same(&servers);
    if let Err(violation) = check(&history) {
        panic!("STEAD_TEST_CLUSTER_SEED={seed}: {violation:?}");
    }
    catches_what_is_planted(history);
}

/// Measures how long writes are unavailable after the leader is killed.
#[test]
#[ignore = "measurement, not a test"]
fn how_long_writes_wait_for_another_leader() {
    let Some(lan) = Lan::new("how_long_writes_wait_for_another_leader") else { return };
    let mut servers = three(&lan);
    let body = r#"{"Items": {"k": "v"}}"#;
    let is_written = || ask("PUT", "/v1/var/a", body).is_some_and(|(status, _)| status == 200);
    let mut waits = Vec::new();
    for _ in 0..setting("STEAD_TEST_CLUSTER_KILLS").unwrap_or(20) {
        let leads = eventually("all servers report the same leader", || {
            let known = servers.iter().map(leader).collect::<Option<BTreeSet<_>>>()?;
            let leads = |server: &Agent| known.len() == 1 && known.contains(&server.address);
            servers.iter().position(leads)
        });
        let asked = (leads + 1) % servers.len();
        servers[asked].on(|| eventually("writes succeed", || is_written().then_some(())));
        servers[leads].kill();
        let killed = Instant::now();
        servers[asked].on(|| eventually("a new leader accepts writes", || is_written().then_some(())));
        waits.push(killed.elapsed());
        servers[leads].launch();
    }
    waits.sort();
    let at = |percent: usize| waits[(waits.len() * percent).div_ceil(100) - 1];
    eprintln!("{} kills: p50 {:?}, p90 {:?}, p99 {:?}", waits.len(), at(50), at(90), at(99));
}

/// Waits until every server has the same rows with the same indexes.
fn hold_the_same(servers: &[Agent]) {
    for path in ["/v1/vars?stale", "/v1/jobs?stale"] {
        eventually(&format!("all servers have the same {path}"), || {
            let held = servers.iter().map(|server| server.on(|| ask("GET", path, "")));
            let held = held.collect::<Option<Vec<_>>>()?;
            held.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
        });
    }
}

/// Prints the operation counts and asserts that some write succeeded.
fn tell(history: &[Operation]) {
    let count = |is: fn(&Operation) -> bool| history.iter().filter(|one| is(one)).count();
    let written = count(|one| matches!(one.told, Told::Written(_)));
    let unanswered = count(|one| one.told == Told::Nothing);
    eprintln!(
        "{} operations, {written} writes acknowledged, {unanswered} without a response",
        history.len()
    );
    assert!(written > 0);
}

/// Plants a lost write and a stale read in the history, and asserts that the checker rejects each.
fn catches_what_is_planted(history: Vec<Operation>) {
    // Use an acknowledged write, because an unacknowledged one may legitimately be lost.
    let written: BTreeSet<u64> = history
        .iter()
        .filter_map(|one| if let Told::Written(index) = one.told { Some(index) } else { None })
        .collect();
    let finds = |one: &Operation| match one.told {
        Told::Found(Some((_, index))) => one.act == Act::Get && written.contains(&index),
        Told::Found(None) | Told::Written(_) | Told::Nothing => false,
    };
    let last = history.iter().rposition(finds).unwrap();
    let mut lost = history.clone();
    lost[last].told = Told::Found(None);
    assert!(check(&lost).is_err());
    let mut stale = history;
    let found = |one: &Operation| match one.told {
        Told::Found(Some(version)) if one.act == Act::Get && one.key == "var/a" => Some(version),
        _ => None,
    };
    let first = stale.iter().find_map(found).unwrap();
    let last = stale.iter_mut().rev().find(|one| found(one).is_some()).unwrap();
    assert_ne!(found(last), Some(first));
    last.told = Told::Found(Some(first));
    assert!(check(&stale).is_err());
}
