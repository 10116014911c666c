//! Recovery of networks after an agent restart.

use stead_network::Network;
use stead_sys::tasks::CancellationToken;

use super::fixture::{CLIENT, HOST, Harness, blocking, bridge, inside, port, until};

#[test]
fn a_running_allocation_keeps_its_network_and_is_adopted() {
    let Some(harness) = Harness::new() else { return };
    let (sender, journal) = std::sync::mpsc::channel();
    harness.with_network(move |_, network| async move {
        for (id, number) in [("kept", 18080), ("forgotten", 18081)] {
            let request = bridge(id, vec![port("http", "0.0.0.0", number, 80)]);
            sender.send(network.setup(&request).await.unwrap()).unwrap();
        }
    });
    let kept = journal.recv().unwrap();
    let server = inside(&kept).serve(80);

    // The port stays reachable from the LAN while no agent is running.
    assert_eq!(harness.client.tcp(HOST, 18080).unwrap(), CLIENT);

    let mut vanished = kept.plan.clone();
    vanished.alloc_id = "vanished".to_owned();
    vanished.attachment =
        serde_json::from_value(serde_json::json!({"mode": "none", "netns": "vanished"})).unwrap();
    let plans = vec![kept.plan.clone(), vanished];
    harness.with_plans(plans, move |harness, network, restored| async move {
        assert_eq!(restored.adopted, ["kept"]);
        assert_eq!(restored.missing, ["vanished"]);
        assert_eq!(restored.removed[0], "forgotten");
        assert!(restored.unheld.is_empty());

        let client = harness.client.clone();
        let responses = blocking(move || (client.tcp(HOST, 18080), client.tcp(HOST, 18081))).await;
        assert_eq!(responses.0.unwrap(), CLIENT);
        assert!(responses.1.is_err());
        assert!(
            std::net::TcpListener::bind("0.0.0.0:18080").is_err(),
            "the port is reserved again"
        );

        // Its address and port are still leased.
        let next = network.setup(&bridge("next", vec![])).await.unwrap();
        assert_ne!(next.address, kept.address);
        let again = network.setup(&bridge("other", vec![port("http", "0.0.0.0", 18080, 0)])).await;
        assert_eq!(again.unwrap_err().to_string(), "port `http`: 18080/tcp is taken by alloc kept");

        drop(server);
        network.teardown("kept").await.unwrap();
        network.teardown("next").await.unwrap();
        let host = harness.host.clone();
        until("links are gone", move || !host.sh("ip -o link").contains(" vs")).await;
        network.remove_all().await.unwrap();
    });
}

#[test]
fn port_taken_during_restart_is_reported_and_the_allocation_keeps_running() {
    let Some(harness) = Harness::new() else { return };
    let (sender, journal) = std::sync::mpsc::channel();
    harness.with_network(move |_, network| async move {
        let request = bridge("kept", vec![port("http", "0.0.0.0", 18080, 80)]);
        sender.send(network.setup(&request).await.unwrap()).unwrap();
    });
    let kept = journal.recv().unwrap();
    let _server = inside(&kept).serve(80);
    let squatter = harness.host.run(|| std::net::TcpListener::bind("0.0.0.0:18080").unwrap());
    harness.with_plans(vec![kept.plan], |harness, network, restored| async move {
        assert_eq!(restored.adopted, ["kept"]);
        assert!(restored.unheld[0].1.to_string().contains("is in use by"), "{:?}", restored.unheld);
        let client = harness.client.clone();
        assert_eq!(blocking(move || client.tcp(HOST, 18080)).await.unwrap(), CLIENT);
        drop(squatter);
        let host = harness.host.clone();
        let is_held = move || host.run(|| std::net::TcpListener::bind("0.0.0.0:18080").is_err());
        until("the port is reserved once it is free", is_held).await;
        network.teardown("kept").await.unwrap();
    });
}

#[test]
fn a_second_agent_neither_touches_nor_uses_the_bridge_of_the_first() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let status = network
            .setup(&bridge("first", vec![port("http", "0.0.0.0", 18080, 80)]))
            .await
            .unwrap();
        let _server = inside(&status).serve(80);

        // A second agent with the same bridge name cannot use the bridge.
        let stop = CancellationToken::new();
        let (guest, restored) = Network::open(harness.config(), vec![], &stop).await.unwrap();
        assert!(restored.removed.is_empty() && restored.failures.is_empty(), "{restored:?}");
        let error = guest.setup(&bridge("second", vec![])).await.unwrap_err();
        let owner = format!("owned by the agent with pid {};", std::process::id());
        assert!(error.to_string().contains(&owner), "{error}");
        guest.remove_all().await.unwrap();
        guest.close().await;

        // A second agent with its own bridge and subnet runs alongside the first.
        let mut config = harness.config();
        config.bridge = "stead1".to_owned();
        config.settings.subnet_v4 = "10.99.0.0/24".parse().unwrap();
        config.settings.subnet_v6 = Some("fd99::/64".parse().unwrap());
        let (beside, _) = Network::open(config, vec![], &stop).await.unwrap();
        let second = bridge("second", vec![port("http", "0.0.0.0", 18081, 80)]);
        let second = beside.setup(&second).await.unwrap();
        let _second = inside(&second).serve(80);
        let client = harness.client.clone();
        let responses = blocking(move || (client.tcp(HOST, 18080), client.tcp(HOST, 18081))).await;
        assert_eq!(
            (responses.0.unwrap(), responses.1.unwrap()),
            (CLIENT.to_owned(), CLIENT.to_owned())
        );
        beside.teardown("second").await.unwrap();
        beside.remove_all().await.unwrap();
        beside.close().await;
        let client = harness.client.clone();
        assert_eq!(blocking(move || client.tcp(HOST, 18080)).await.unwrap(), CLIENT);
        network.teardown("first").await.unwrap();
        network.remove_all().await.unwrap();
    });
}

#[test]
fn reused_address_is_reachable_despite_a_cached_arp_entry() {
    let Some(harness) = Harness::new() else { return };
    // Each agent starts leasing at the first address.
    for ids in [["one", "two"], ["three", "four"]] {
        harness.with_network(move |harness, network| async move {
            // The first allocation sends the forwarding probe, which refreshes its ARP entry, so
            // test the second.
            network.setup(&bridge(ids[0], vec![])).await.unwrap();
            let status = network.setup(&bridge(ids[1], vec![])).await.unwrap();
            let address = status.address.unwrap().to_string();
            assert_eq!(address, "172.26.64.3");
            let server = inside(&status).serve(80);
            let host = harness.host.clone();
            blocking(move || host.tcp(&address, 80)).await.unwrap();
            drop(server);
            if ids[0] == "one" {
                // Keep a port on the bridge, which flushes its neighbour table when it loses the
                // last one.
                harness.host.sh("ip link add other up type veth peer name end");
                harness.host.sh("ip link set end up master stead0");
            }
            for id in ids {
                network.teardown(id).await.unwrap();
            }
        });
    }
}
