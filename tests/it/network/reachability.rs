//! Reachability of published ports, and the source address that the server sees.

use stead_testkit::lab::Namespace;

use super::fixture::{
    CLIENT, CLIENT_V6, HOST, HOST_V6, Harness, blocking, bridge, inside, port, until,
};

/// Connects over TCP and UDP and checks the source address that the server reports.
async fn both(from: &Namespace, address: &str, number: u16, expected: &str) {
    let (from, to, expected) = (from.clone(), address.to_owned(), expected.to_owned());
    blocking(move || {
        for (transport, response) in
            [("tcp", from.tcp(&to, number)), ("udp", from.udp(&to, number))]
        {
            let response = response.unwrap_or_else(|error| format!("{error}"));
            assert!(
                response.contains(&expected),
                "{transport} to {to}:{number}: {response}, not {expected}"
            );
        }
    })
    .await;
}

async fn neither(from: &Namespace, address: &str, number: u16) {
    let (from, to) = (from.clone(), address.to_owned());
    blocking(move || {
        let responses = (from.tcp(&to, number), from.udp(&to, number));
        assert!(
            responses.0.is_err() && responses.1.is_err(),
            "{to}:{number} responded with {responses:?}"
        );
    })
    .await;
}

#[test]
fn published_port_is_reachable_and_preserves_the_client_address() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let status = network
            .setup(&bridge("reach-a", vec![port("http", "0.0.0.0", 18080, 8080)]))
            .await
            .unwrap();
        let own = inside(&status);
        let _server = own.serve(8080);
        let (v4, v6) =
            (status.address.unwrap().to_string(), status.address_v6.unwrap().to_string());
        let (gateway, gateway_v6) = ("172.26.64.1", "fd00:0:7::1");

        // From the host: through loopback, its addresses, the bridge and the namespace's address.
        both(&harness.host, "127.0.0.1", 18080, gateway).await;
        both(&harness.host, "::1", 18080, "").await;
        both(&harness.host, HOST, 18080, HOST).await;
        both(&harness.host, HOST_V6, 18080, HOST_V6).await;
        both(&harness.host, gateway, 18080, gateway).await;
        both(&harness.host, &v4, 8080, gateway).await;
        both(&harness.host, &v6, 8080, gateway_v6).await;

        // From another host: the source address is preserved.
        both(&harness.client, HOST, 18080, CLIENT).await;
        both(&harness.client, HOST_V6, 18080, CLIENT_V6).await;

        // From the allocation itself and from a neighbour, through the published port.
        both(&own, HOST, 18080, gateway).await;
        both(&own, HOST_V6, 18080, gateway_v6).await;
        let neighbour = network.setup(&bridge("reach-b", vec![])).await.unwrap();
        both(&inside(&neighbour), HOST, 18080, gateway).await;
        both(&inside(&neighbour), &v4, 8080, &neighbour.address.unwrap().to_string()).await;

        // The host ends of the veth links have no addresses.
        let host = harness.host.clone();
        let ports = blocking(move || host.sh("ip -brief address show | grep ^vs")).await;
        assert!(ports.lines().count() == 2 && !ports.contains("fe80:"), "{ports}");

        // Outbound traffic is masqueraded to the host's address.
        let _outside = harness.client.serve(9000);
        both(&own, CLIENT, 9000, HOST).await;
        both(&own, CLIENT_V6, 9000, HOST_V6).await;

        for alloc in ["reach-a", "reach-b"] {
            network.teardown(alloc).await.unwrap();
        }
        neither(&harness.client, HOST, 18080).await;
        network.remove_all().await.unwrap();
    });
}

#[test]
fn port_on_one_address_is_reachable_only_there_and_on_loopback() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let status =
            network.setup(&bridge("scope", vec![port("http", HOST, 18080, 0)])).await.unwrap();
        let _server = inside(&status).serve(18080);
        both(&harness.host, HOST, 18080, HOST).await;
        both(&harness.host, "127.0.0.1", 18080, "172.26.64.1").await;
        both(&harness.host, "::1", 18080, "").await;
        both(&harness.client, HOST, 18080, CLIENT).await;
        neither(&harness.client, "10.78.0.1", 18080).await;
        neither(&harness.client, HOST_V6, 18080).await;

        // Another allocation can publish the same port on a different address.
        let second =
            network.setup(&bridge("scope-2", vec![port("http", "10.78.0.1", 18080, 8080)])).await;
        let _second = inside(&second.unwrap()).serve(8080);
        both(&harness.client, "10.78.0.1", 18080, CLIENT).await;
        network.teardown("scope").await.unwrap();
        network.teardown("scope-2").await.unwrap();
    });
}

#[test]
fn lan_hosts_cannot_reach_loopback_or_unpublished_ports() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let status =
            network.setup(&bridge("guard", vec![port("http", "127.0.0.1", 18080, 8080)])).await;
        let status = status.unwrap();
        let _server = inside(&status).serve(8080);
        // The client's loopback is down, so it can route 127.0.0.1 through the host.
        let client = harness.client.clone();
        blocking(move || {
            client.sh(&format!(
                "sysctl -qw net.ipv4.conf.all.route_localnet=1
                 ip route add 127.0.0.1 via {HOST} src {CLIENT}
                 ip route add 172.26.64.0/20 via {HOST}"
            ))
        })
        .await;
        both(&harness.host, "127.0.0.1", 18080, "172.26.64.1").await;
        neither(&harness.client, "127.0.0.1", 18080).await;
        neither(&harness.client, HOST, 18080).await;
        neither(&harness.client, &status.address.unwrap().to_string(), 8080).await;
        network.teardown("guard").await.unwrap();
    });
}

#[test]
fn a_udp_client_that_never_pauses_follows_the_port() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        // The client keeps one source port from before the port is published until after the
        // allocation is replaced.
        let request = |id: &str| bridge(id, vec![port("dns", "0.0.0.0", 18080, 8080)]);
        let client = harness.client.run(|| std::net::UdpSocket::bind((CLIENT, 5353)).unwrap());
        client.set_nonblocking(true).unwrap();
        client.connect((HOST, 18080)).unwrap();
        let client = std::sync::Arc::new(client);
        let responds = |description: &'static str| {
            let client = std::sync::Arc::clone(&client);
            until(description, move || {
                let mut buffer = [0; 100];
                drop(client.send(b"?"));
                std::iter::from_fn(|| client.recv(&mut buffer).ok()).last().is_some()
            })
        };
        drop(client.send(b"too early"));
        for id in ["udp-a", "udp-b"] {
            let status = network.setup(&request(id)).await.unwrap();
            let server = inside(&status).serve(8080);
            responds(id).await;
            network.teardown(id).await.unwrap();
            drop(server);
        }
    });
}
