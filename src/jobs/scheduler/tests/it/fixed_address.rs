//! Tests of groups with a fixed address in a CNI network.

use stead_model::cni::NetworkInfo;
use stead_model::network::CniConfig;
use stead_model::node::{Eligibility, NodeNetwork};
use stead_model::{JobType, NetworkResource, TaskGroup};

use super::harness::{Harness, first_alive, group, job, rolling};

fn cluster(is_routed: bool) -> Harness {
    let mut harness = Harness::with_nodes(2);
    for id in harness.nodes.keys().cloned().collect::<Vec<_>>() {
        harness.change_node(id.as_str(), |node| {
            let network = NodeNetwork { mode: "cni/lan".into(), ..NodeNetwork::default() };
            node.node_resources.node_networks.push(network);
            let info = NetworkInfo { is_routed, ..NetworkInfo::default() };
            node.attributes.extend(info.to_attributes("lan"));
        });
    }
    harness
}

fn on_lan(cpu: i64) -> TaskGroup {
    let mut group = group("dns", 1, cpu, 100);
    let cni = Some(CniConfig { args: [("IP".into(), "192.168.1.53/24".into())].into() });
    group.networks = vec![NetworkResource { mode: "cni/lan".into(), cni, ..Default::default() }];
    group
}

fn start(harness: &mut Harness, group: TaskGroup) {
    harness.register(job("dns", JobType::Service, vec![group]));
    assert!(harness.run("dns").is_complete());
    harness.sync_clients();
}

#[test]
fn lan_address_moves_to_another_node_only_after_its_holder_has_stopped() {
    for is_routed in [false, true] {
        let mut harness = cluster(is_routed);
        start(&mut harness, on_lan(100));
        let old = first_alive(&harness, "dns");
        harness.change(&old.id, |alloc| alloc.desired_transition.migrate = Some(true));
        harness.change_node(old.node_id.as_str(), |node| {
            node.scheduling_eligibility = Eligibility::Ineligible;
        });
        let outcome = harness.run("dns");
        assert_eq!(outcome.blocked.is_none(), is_routed);
        assert_eq!(harness.alive("dns").len(), usize::from(is_routed));
        harness.sync_clients();
        assert!(harness.run("dns").is_complete());
        assert_ne!(first_alive(&harness, "dns").node_id, old.node_id);
    }
}

#[test]
fn canary_with_the_same_address_is_not_placed() {
    let mut harness = cluster(false);
    start(&mut harness, on_lan(100));
    harness.register(job("dns", JobType::Service, vec![rolling(on_lan(200), 1, 1)]));
    let reasons = format!("{:?}", harness.run("dns").failed);
    assert!(reasons.contains("a canary cannot share address 192.168.1.53"), "{reasons}");
    assert_eq!(harness.alive("dns").len(), 1);
}
