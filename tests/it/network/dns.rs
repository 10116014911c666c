//! Routing of tasks' DNS queries: to the agent while it is reachable, otherwise to a host resolver.

use std::time::Duration;

use stead_network::{Network, NetworkConfig, NetworkPlan};

use super::harness::{CLIENT, HOST, Namespace, World, bridge, inside, within};

const GATEWAY: &str = "172.26.64.1";
const DNS: u16 = 4653;

/// Uses the client namespace as the host's resolver.
fn config(world: &World, dns_port: Option<u16>) -> NetworkConfig {
    let resolv_conf = world.runtime_dir().join("resolv.conf");
    std::fs::write(&resolv_conf, format!("nameserver 127.0.0.53\nnameserver {CLIENT}\n")).unwrap();
    NetworkConfig { dns_port, resolv_confs: vec![resolv_conf], ..world.config() }
}

/// Waits until the DNS server sees queries from `source`. The agent sees the task's address, and an
/// external resolver sees the host's.
async fn until_seen(from: &Namespace, as_whom: &str) {
    let (from, as_whom) = (from.clone(), as_whom.to_owned());
    within(Duration::from_secs(5), &format!("seen as {as_whom}"), move || {
        from.udp(GATEWAY, 53).is_ok_and(|seen| seen == as_whom)
            && from.tcp(GATEWAY, 53).is_ok_and(|seen| seen == as_whom)
    })
    .await;
}

async fn open(world: &World, plans: Vec<NetworkPlan>, dns_port: Option<u16>) -> Network {
    world.open(config(world, dns_port), plans).await.0
}

#[test]
fn tasks_always_have_an_answer_from_the_agent_while_there_is_one() {
    let Some(world) = World::new() else { return };
    world.with_runtime(|world| async move {
        let _resolver = world.client.serve(53);
        let agent = world.host.serve_at("127.0.0.1", DNS);
        let network = open(&world, Vec::new(), Some(DNS)).await;
        let status = network.setup(&bridge("names", vec![])).await.unwrap();
        let (task, own) = (inside(&status), status.address.unwrap().to_string());
        until_seen(&task, &own).await;

        // The agent exits without cleaning up. Processes forked by other tests can briefly hold
        // copies of its sockets.
        drop(agent);
        network.close().await;
        until_seen(&task, HOST).await;

        let agent = world.host.serve_at("127.0.0.1", DNS);
        let network = open(&world, vec![status.plan.clone()], Some(DNS)).await;
        until_seen(&task, &own).await;

        // With DNS disabled on the agent, queries go to the host's resolver.
        drop(agent);
        network.close().await;
        let network = open(&world, vec![status.plan], None).await;
        until_seen(&task, HOST).await;
        network.teardown("names").await.unwrap();
        network.remove_all().await.unwrap();
        assert_eq!(world.host.sh("nft list tables"), "");
        network.close().await;
    });
}

#[test]
fn a_firewall_that_drops_what_the_machine_is_asked_costs_no_answer() {
    let Some(world) = World::new() else { return };
    world.host.sh(
        "nft -f - <<'EOF'
table ip filter { chain INPUT { type filter hook input priority 0; policy drop; ct state established accept; iif lo accept; }; }
EOF",
    );
    world.with_runtime(|world| async move {
        let (_resolver, _agent) = (world.client.serve(53), world.host.serve_at("127.0.0.1", DNS));
        let network = open(&world, Vec::new(), Some(DNS)).await;
        let status = network.setup(&bridge("names", vec![])).await.unwrap();
        let (task, own) = (inside(&status), status.address.unwrap().to_string());
        until_seen(&task, HOST).await;

        // Add the suggested rule. The actor detects the change and probes again.
        world.host.sh("nft insert rule ip filter INPUT iifname stead0 meta l4proto '{ tcp, udp }' th dport 4653 accept");
        until_seen(&task, &own).await;
        network.teardown("names").await.unwrap();
        network.close().await;
    });
}

#[test]
fn a_machine_on_the_lan_is_told_nothing() {
    let Some(world) = World::new() else { return };
    world.with_runtime(|world| async move {
        let _agent = world.host.serve_at("127.0.0.1", DNS);
        let network = open(&world, Vec::new(), Some(DNS)).await;
        let status = network.setup(&bridge("names", vec![])).await.unwrap();
        until_seen(&inside(&status), &status.address.unwrap().to_string()).await;
        world.client.sh(&format!("ip route add 172.26.64.0/20 via {HOST}"));
        for port in [53, DNS] {
            assert!(world.client.udp(GATEWAY, port).is_err(), "{port}");
        }
        network.teardown("names").await.unwrap();
        network.close().await;
    });
}
