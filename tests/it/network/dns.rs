//! Routing of tasks' DNS queries: to the agent while it is reachable, otherwise to a host resolver.

use stead_network::{Network, NetworkConfig, NetworkPlan};
use stead_testkit::lab::Namespace;

use super::fixture::{CLIENT, HOST, Harness, bridge, inside, until};

const GATEWAY: &str = "172.26.64.1";
const DNS: u16 = 4653;

/// Uses the client namespace as the host's resolver.
fn config(harness: &Harness, dns_port: Option<u16>) -> NetworkConfig {
    let resolv_conf = harness.runtime_dir().join("resolv.conf");
    std::fs::write(&resolv_conf, format!("nameserver 127.0.0.53\nnameserver {CLIENT}\n")).unwrap();
    NetworkConfig { dns_port, resolv_confs: vec![resolv_conf], ..harness.config() }
}

/// Waits until the DNS server sees queries from `source`. The agent sees the task's address, and an
/// external resolver sees the host's.
async fn until_seen(from: &Namespace, source: &str) {
    let (from, source) = (from.clone(), source.to_owned());
    until(&format!("seen as {source}"), move || {
        from.udp(GATEWAY, 53).is_ok_and(|seen| seen == source)
            && from.tcp(GATEWAY, 53).is_ok_and(|seen| seen == source)
    })
    .await;
}

async fn open(harness: &Harness, plans: Vec<NetworkPlan>, dns_port: Option<u16>) -> Network {
    harness.open(config(harness, dns_port), plans).await.0
}

#[test]
fn dns_goes_to_the_agent_while_it_runs_and_to_the_host_otherwise() {
    let Some(harness) = Harness::new() else { return };
    harness.with_runtime(|harness| async move {
        let _resolver = harness.client.serve(53);
        let agent = harness.host.serve_at("127.0.0.1", DNS);
        let network = open(&harness, Vec::new(), Some(DNS)).await;
        let status = network.setup(&bridge("names", vec![])).await.unwrap();
        let (task, own) = (inside(&status), status.address.unwrap().to_string());
        until_seen(&task, &own).await;

        // The agent exits without cleaning up. Processes forked by other tests can briefly hold
        // copies of its sockets.
        drop(agent);
        network.close().await;
        until_seen(&task, HOST).await;

        let agent = harness.host.serve_at("127.0.0.1", DNS);
        let network = open(&harness, vec![status.plan.clone()], Some(DNS)).await;
        until_seen(&task, &own).await;

        // With DNS disabled on the agent, queries go to the host's resolver.
        drop(agent);
        network.close().await;
        let network = open(&harness, vec![status.plan], None).await;
        until_seen(&task, HOST).await;
        network.teardown("names").await.unwrap();
        network.remove_all().await.unwrap();
        assert_eq!(harness.host.sh("nft list tables"), "");
        network.close().await;
    });
}

#[test]
fn input_drop_policy_falls_back_to_the_host_resolver() {
    let Some(harness) = Harness::new() else { return };
    harness.host.sh(
        "nft -f - <<'EOF'
table ip filter { chain INPUT { type filter hook input priority 0; policy drop; ct state established accept; iif lo accept; }; }
EOF",
    );
    harness.with_runtime(|harness| async move {
        let (_resolver, _agent) = (harness.client.serve(53), harness.host.serve_at("127.0.0.1", DNS));
        let network = open(&harness, Vec::new(), Some(DNS)).await;
        let status = network.setup(&bridge("names", vec![])).await.unwrap();
        let (task, own) = (inside(&status), status.address.unwrap().to_string());
        until_seen(&task, HOST).await;

        // Add the suggested rule. The actor detects the change and probes again.
        harness.host.sh("nft insert rule ip filter INPUT iifname stead0 meta l4proto '{ tcp, udp }' th dport 4653 accept");
        until_seen(&task, &own).await;
        network.teardown("names").await.unwrap();
        network.close().await;
    });
}

#[test]
fn lan_hosts_cannot_query_the_gateway() {
    let Some(harness) = Harness::new() else { return };
    harness.with_runtime(|harness| async move {
        let _agent = harness.host.serve_at("127.0.0.1", DNS);
        let network = open(&harness, Vec::new(), Some(DNS)).await;
        let status = network.setup(&bridge("names", vec![])).await.unwrap();
        until_seen(&inside(&status), &status.address.unwrap().to_string()).await;
        harness.client.sh(&format!("ip route add 172.26.64.0/20 via {HOST}"));
        for port in [53, DNS] {
            assert!(harness.client.udp(GATEWAY, port).is_err(), "{port}");
        }
        network.teardown("names").await.unwrap();
        network.close().await;
    });
}
