//! IPv6 clients of a task that listens only on IPv4.

use super::fixture::{CLIENT, CLIENT_V6, HOST, HOST_V6, Harness, bridge, inside, port, until};

const GATEWAY: &str = "172.26.64.1";

/// Waits until the task sees the client's requests to `address` as coming from `source`.
async fn until_seen(harness: &Harness, address: &'static str, source: &'static str) {
    let client = harness.client.clone();
    until(&format!("{address} is served as {source}"), move || {
        client.tcp(address, 8080).is_ok_and(|seen| seen == source)
            && client.udp(address, 8080).is_ok_and(|seen| seen == source)
    })
    .await;
}

#[test]
fn ipv6_clients_are_proxied_only_while_the_task_lacks_an_ipv6_listener() {
    let Some(harness) = Harness::new() else { return };
    harness.with_runtime(|harness| async move {
        let mut config = harness.config();
        config.settings.host_networks = vec![vec![HOST.parse().unwrap(), HOST_V6.parse().unwrap()]];
        let (network, _) = harness.open(config.clone(), Vec::new()).await;
        let status =
            network.setup(&bridge("web", vec![port("http", HOST, 8080, 80)])).await.unwrap();
        let task = inside(&status);
        let server = task.serve_at("0.0.0.0", 80);
        network.task_started("web");
        until_seen(&harness, HOST_V6, GATEWAY).await;
        until_seen(&harness, HOST, CLIENT).await;

        network.close().await;
        let (network, _) = harness.open(config, vec![status.plan]).await;
        until_seen(&harness, HOST_V6, GATEWAY).await;

        // Processes forked by other tests can briefly hold copies of the server's sockets.
        drop(server);
        let namespace = task.clone();
        until("the port is free", move || namespace.sh("ss -Hltun").is_empty()).await;
        let _server = task.serve(80);
        network.task_started("web");
        until_seen(&harness, HOST_V6, CLIENT_V6).await;
        network.teardown("web").await.unwrap();
        network.close().await;
    });
}
