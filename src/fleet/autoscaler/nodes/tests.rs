use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use stead_model::{Nanos, Timestamp};

use super::*;
use crate::hetzner::{Group, Server, Template};

const START: Timestamp = Timestamp(1);
const LATE: Timestamp = Timestamp(i64::MAX / 2);

fn group() -> Group {
    Group { cluster: "c".to_owned(), label: "group-id".to_owned(), id: "g".to_owned() }
}

fn server(name: &str) -> Server {
    Server { id: 7, name: name.to_owned(), labels: group().labels(name), ..Server::default() }
}

fn ready() -> NodeFacts {
    NodeFacts { is_ready: true, is_eligible: true, ..NodeFacts::default() }
}

fn drained() -> NodeFacts {
    NodeFacts { is_eligible: false, ..ready() }
}

fn creation() -> Operation {
    let template = Template { join_timeout: Nanos::from_secs(60), ..Template::default() };
    Operation::create("a".to_owned(), group(), template, Removal::default(), START)
}

fn removal(phase: Phase) -> Operation {
    let removal = Removal { deadline: Nanos::from_secs(60), ..Removal::default() };
    Operation { phase, ..Operation::remove("a".to_owned(), group(), removal) }
}

fn advanced(step: Step) -> Operation {
    match step {
        Step::Advance(next) | Step::Drain(next) => *next,
        other => panic!("expected another phase: {other:?}"),
    }
}

#[test]
fn a_repeated_creation_finds_its_server() {
    let (operation, own) = (creation(), server("a"));
    assert!(matches!(operation.step(None, None, START), Step::Create(_)));
    assert!(matches!(operation.step(None, None, LATE), Step::Abort { .. }));
    let foreign = Server { name: "a".to_owned(), ..Server::default() };
    assert!(matches!(operation.step(Some(&foreign), None, START), Step::Abort { .. }));
    // The node gets its full time, however long no leader existed.
    let joining = advanced(operation.step(Some(&own), None, LATE));
    assert_eq!(joining.step(None, None, LATE), Step::Wait);
    assert_eq!(joining.step(None, Some(&ready()), LATE), Step::Finish { purges: false });
    let stored = serde_json::to_string(&operation).unwrap();
    assert_eq!(serde_json::from_str::<Operation>(&stored).unwrap(), operation);
}

#[test]
fn a_server_that_never_joins_is_deleted() {
    let own = server("a");
    let joining = advanced(creation().step(Some(&own), None, START));
    let deleting = advanced(advanced(joining.step(None, None, LATE)).step(None, None, LATE));
    assert!(deleting.failure.as_ref().unwrap().contains("did not join"));
    assert_eq!(deleting.step(Some(&own), None, LATE), Step::Delete(7));
    assert!(matches!(deleting.step(Some(&own), Some(&ready()), LATE), Step::Abort { .. }));
    let vanishing = Server { status: "deleting".to_owned(), ..own };
    assert_eq!(deleting.step(Some(&vanishing), None, LATE), Step::AwaitDeletion);
    assert_eq!(deleting.step(None, None, LATE), Step::Finish { purges: false });
}

#[test]
fn deletion_waits_for_the_drain_and_its_tasks() {
    let waiting = advanced(removal(Phase::Drain).step(None, Some(&ready()), START));
    for node in [
        NodeFacts { is_draining: true, ..drained() },
        NodeFacts { allocs: 1, ..drained() },
        NodeFacts { system_allocs: 1, ..drained() },
        NodeFacts { is_migrating: true, ..drained() },
    ] {
        assert_eq!(waiting.step(None, Some(&node), START), Step::Wait, "{node:?}");
        assert_eq!(advanced(waiting.step(None, Some(&node), LATE)).phase, Phase::Delete);
    }
    let down = NodeFacts { is_down: true, allocs: 1, ..drained() };
    assert_eq!(advanced(waiting.step(None, Some(&down), START)).phase, Phase::Delete);
    for node in [ready(), NodeFacts { was_drain_cancelled: true, ..drained() }] {
        let step = waiting.step(None, Some(&node), LATE);
        assert!(matches!(step, Step::Abort { undoes_drain: false, .. }), "{node:?}");
    }
}

#[test]
fn an_obstacle_that_appears_during_the_drain_keeps_the_server() {
    let own = server("a");
    let with_volume = NodeFacts { volumes: vec!["data".to_owned()], ..drained() };
    let mut protected = own.clone();
    protected.protection.delete = true;
    for (server, node) in [
        (own.clone(), with_volume),
        (own.clone(), NodeFacts { is_server: true, ..drained() }),
        (Server { volumes: vec![1], ..own.clone() }, drained()),
        (Server { labels: group().labels("original"), ..own }, drained()),
        (protected, drained()),
    ] {
        let step = removal(Phase::Delete).step(Some(&server), Some(&node), LATE);
        assert!(matches!(step, Step::Abort { undoes_drain: true, .. }), "{server:?} {node:?}");
    }
}

#[test]
fn each_selector_has_its_order() {
    let candidate = |name: &str, create_index, load, allocs, system_allocs| Candidate {
        server: server(name),
        node: Some(NodeFacts { create_index, allocs, system_allocs, load, ..ready() }),
    };
    let mut all = vec![
        candidate("system", 2, 10, 0, 1),
        candidate("old", 1, 500, 2, 0),
        candidate("new", 4, 900, 3, 1),
        candidate("idle", 3, 0, 0, 0),
    ];
    let names = |all: &[Candidate], selector: &str| -> Vec<String> {
        let chosen = select(&group(), Selector::parse(selector).unwrap(), all, 1);
        chosen.iter().map(|it| it.server.name.clone()).collect()
    };
    assert_eq!(names(&all, "least_busy"), ["idle", "system", "old"]);
    assert_eq!(names(&all, "empty"), ["idle"]);
    assert_eq!(names(&all, "empty_ignore_system"), ["idle", "system"]);
    assert_eq!(names(&all, "newest_create_index"), ["new", "idle", "system"]);
    assert_eq!(names(&all, "oldest_create_index"), ["old", "system", "idle"]);
    all[1].node.as_mut().unwrap().is_down = true;
    assert_eq!(names(&all, "newest_create_index")[0], "old");
}

#[test]
fn servers_of_other_tools_count_but_those_of_other_clusters_do_not() {
    let mut other = server("a");
    other.labels.insert("stead-cluster".to_owned(), "other".to_owned());
    assert!(!group().contains(&other) && !group().owns(&other));
    other.labels.remove("stead-cluster");
    assert!(group().contains(&other) && !group().owns(&other));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn creation_never_exceeds_max(existing in 0..60_usize, desired in 0..99_usize, max in 0..60_usize) {
        let created = servers_to_create(existing, desired, max);
        prop_assert!(created == 0 || existing + created <= max.min(desired));
        prop_assert_eq!(created > 0, existing < max.min(desired));
    }

    #[test]
    fn only_own_servers_without_volumes_are_selected(
        kinds in prop::collection::vec(0..6_u8, 0..12),
        desired in 0..12_usize,
    ) {
        let candidate = |kind: &u8| {
            let (mut server, mut node) = (server(&format!("kind{kind}")), ready());
            match kind {
                1 => server.labels.clear(),
                2 => server.volumes.push(1),
                3 => node.volumes.push("data".to_owned()),
                4 => node.is_eligible = false,
                _ => {}
            }
            Candidate { server, node: (*kind != 5).then_some(node) }
        };
        let all: Vec<Candidate> = kinds.iter().map(candidate).collect();
        let chosen = select(&group(), Selector::LeastBusy, &all, desired);
        prop_assert!(chosen.iter().all(|it| it.server.name == "kind0"));
        let free = all.iter().filter(|it| it.server.name == "kind0").count();
        prop_assert_eq!(chosen.len(), free.min(all.len().saturating_sub(desired)));
    }
}
