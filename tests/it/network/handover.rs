//! Moving published ports from one allocation to another.

use super::fixture::{CLIENT, HOST, Harness, blocking, bridge, inside, port};

#[test]
fn a_moved_port_leads_to_the_successor_also_after_a_restart() {
    let Some(harness) = Harness::new() else { return };
    let (sender, journal) = std::sync::mpsc::channel();
    harness.with_network(move |harness, network| async move {
        let ports = |to| vec![port("http", HOST, 18080, to)];
        let old = network.setup(&bridge("old", ports(80))).await.unwrap();
        let hidden = vec![port("hidden", HOST, 18081, 81)];
        let new = network.setup(&bridge("new", hidden)).await.unwrap();
        // Only the successor listens, so a response shows where the port leads.
        let _server = inside(&new).serve(81);
        network.setup(&bridge("other", vec![])).await.unwrap();
        let refused = network.move_ports(&bridge("new", ports(81)), "other").await.unwrap_err();
        assert_eq!(refused.to_string(), "port `http`: 18080/tcp is taken by alloc old");
        network.check_ports(&bridge("new", ports(81)), "old").await.unwrap();
        let _foreign = harness.host.serve(18082);
        let more = [ports(81), vec![port("added", HOST, 18082, 82)]].concat();
        let held = network.check_ports(&bridge("new", more), "old").await.unwrap_err();
        assert!(held.to_string().contains("18082"), "{held}");

        let moved = network.move_ports(&bridge("new", ports(81)), "old").await.unwrap();
        let again = network.move_ports(&bridge("new", ports(81)), "old").await.unwrap();
        assert_eq!(moved, again);
        let (client, host) = (harness.client.clone(), harness.host.clone());
        blocking(move || {
            assert_eq!(client.tcp(HOST, 18080).unwrap(), CLIENT);
            assert_eq!(client.udp(HOST, 18080).unwrap(), CLIENT);
            assert!(client.tcp(HOST, 18081).is_err());
            // The userland proxy serves this address.
            host.tcp("::1", 18080).unwrap();
        })
        .await;
        sender.send((old, moved)).unwrap();
    });
    let (old, new) = journal.recv().unwrap();
    let server = inside(&new).serve(81);
    harness.with_plans(vec![old.plan, new.plan], move |harness, network, restored| async move {
        assert!(restored.adopted.len() == 2 && restored.unheld.is_empty(), "{restored:?}");
        network.teardown("old").await.unwrap();
        let client = harness.client.clone();
        assert_eq!(blocking(move || client.tcp(HOST, 18080)).await.unwrap(), CLIENT);
        drop(server);
        network.teardown("new").await.unwrap();
    });
}
