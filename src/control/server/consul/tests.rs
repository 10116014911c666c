//! Checks the catalog that is derived from a state.

#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method of `Catalog` is not generic over its lifetime"
)]

use serde_json::{Value, json};
use stead_model::consul::{HealthStatus, ServiceEntry};
use stead_raft::{Member, MemberStatus, Role};

use super::*;

fn insert(state: &mut State, table: Table, row: &Value) {
    state.restore_row(table, row["ID"].as_str().unwrap(), &row.to_string()).unwrap();
}

/// Returns a state with the ready node `a` and the node `b`, which is down.
fn cluster(allocs: &[Value]) -> State {
    let mut state = State::new();
    for (name, address, status) in [("a", "10.0.0.1", "ready"), ("b", "10.0.0.2", "down")] {
        let node = json!({
            "ID": name, "Name": name, "Status": status, "Datacenter": "home",
            "HTTPAddr": "127.0.0.1:4646", "Attributes": { "unique.network.ip-address": address },
        });
        insert(&mut state, Table::Nodes, &node);
    }
    for alloc in allocs {
        insert(&mut state, Table::Allocs, alloc);
    }
    state
}

fn alloc(id: &str, node: &str, provider: &str, address: &str) -> Value {
    json!({
        "ID": id, "NodeID": node, "Namespace": id, "TaskGroup": "g", "ClientStatus": "running",
        "Job": { "TaskGroups": [{ "Name": "g", "Services": [{ "Provider": provider }] }] },
        "Services": [{ "ID": id, "Name": "web", "Address": address, "Port": 80, "Tags": [id] }],
    })
}

fn read<T>(state: &State, read: impl FnOnce(&Catalog<'_>) -> T) -> T {
    let member = Member {
        name: "a".to_owned(),
        address: "10.0.0.1:4647".to_owned(),
        http_address: "10.0.0.1:4646".to_owned(),
        ..Member::default()
    };
    let servers = [MemberStatus { id: 1, member, role: Role::Voter, is_leader: true }];
    let is_on_bridge = |ip: IpAddr| ip.to_string().starts_with("172.26.");
    let caller = Caller { node: &"a".into(), is_on_bridge: &is_on_bridge };
    read(&Catalog::new(state, caller, &servers, Timestamp(1)))
}

#[test]
fn catalog_has_the_reachable_consul_services_of_all_namespaces() {
    let state = cluster(&[
        alloc("one", "a", "consul", "172.26.64.2"),
        alloc("two", "b", "consul", "10.0.0.2"),
        alloc("native", "a", "nomad", "10.0.0.1"),
        alloc("loopback", "b", "consul", "127.0.0.1"),
        alloc("ambiguous", "b", "consul", "172.26.64.2"),
    ]);
    let summary = |entry: &ServiceEntry| (entry.service.id.clone(), entry.status());
    let found: Vec<_> = read(&state, |it| it.entries(Some("WEB"))).iter().map(summary).collect();
    let expected = [("one", HealthStatus::Passing), ("two", HealthStatus::Critical)];
    assert_eq!(found, expected.map(|(id, status)| (id.to_owned(), status)));
    assert_eq!(
        json!(read(&state, |it| it.services())),
        json!({
            "consul": [], "nomad": ["http", "rpc"], "nomad-client": ["http"], "web": ["one", "two"],
        })
    );
    // The loopback address of the other node would lead to the caller.
    assert_eq!(read(&state, |it| it.entries(Some("nomad-client"))).len(), 1);
    assert!(read(&state, |it| it.node("")).unwrap().services.contains_key("one"));
    let checks = read(&state, |it| it.checks());
    assert!(checks.iter().any(|check| check.service_id == "one" && check.service_tags == ["one"]));
}

#[test]
fn details_and_check_results_take_effect() {
    let (mut detailed, mut old) =
        (alloc("new", "a", "consul", ""), alloc("old", "a", "consul", ""));
    detailed["ServiceDetails"] = json!({ "new": {
        "Meta": { "version": "2" },
        "TaggedAddresses": { "public": { "Address": "192.0.2.1" } },
        "Weights": { "Passing": 5, "Warning": 2 },
        "Checks": [{ "ID": "c1", "Status": "success" }, { "ID": "c2", "Status": "pending" }],
    } });
    old["Services"][0]["Status"] = json!("failure");
    let found = read(&cluster(&[detailed, old]), |it| it.entries(Some("web")));
    let service = &found[0].service;
    assert_eq!(json!(service.meta), json!({ "external-source": "nomad", "version": "2" }));
    assert_eq!((service.tagged_addresses["public"].port, service.weights.passing), (80, 5));
    let checks = found[0].checks.iter().map(|one| (one.check_id.as_str(), one.status.as_str()));
    assert_eq!(
        checks.collect::<Vec<_>>(),
        [
            ("serfHealth", "passing"),
            ("_nomad-check-c1", "passing"),
            ("_nomad-check-c2", "critical")
        ]
    );
    assert_eq!(found[1].status(), HealthStatus::Critical);
}

#[test]
fn only_unknown_datacenters_are_rejected() {
    let state = cluster(&[]);
    for name in [None, Some("home"), Some("dc1")] {
        assert_eq!(check_datacenter(&state, name), Ok(()));
    }
    assert!(check_datacenter(&state, Some("elsewhere")).is_err());
}

#[test]
fn consul_is_the_listeners_that_the_caller_can_reach() {
    let mut state = State::new();
    for (name, address) in [("a", "203.0.113.1"), ("b", "203.0.113.2"), ("c", "10.0.0.3")] {
        let attributes =
            json!({ "unique.network.ip-address": address, "stead.consul.api_port": "8500" });
        insert(
            &mut state,
            Table::Nodes,
            &json!({ "ID": name, "Name": name, "Attributes": attributes }),
        );
    }
    let found = read(&state, |it| it.entries(Some("consul")));
    let found: Vec<_> = found.iter().map(|entry| (entry.address(), entry.service.port)).collect();
    assert_eq!(found, [("203.0.113.1", 8500), ("10.0.0.3", 8500)]);
}
