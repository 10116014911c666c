//! Behaviour under another firewall that drops forwarded packets, as Docker and ufw do.

use std::time::Duration;

use stead_network::ForwardingMode;

use super::fixture::{
    CLIENT, CLIENT_V6, HOST, HOST_V6, Harness, blocking, bridge, inside, port, until,
};

const DROP: &str = "nft -f - <<'EOF'
table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }
EOF";

#[test]
fn drop_policy_is_detected_and_ports_fall_back_to_the_proxy() {
    let Some(harness) = Harness::new() else { return };
    harness.host.sh(DROP);
    harness.with_network(|harness, network| async move {
        let status = network
            .setup(&bridge("docker", vec![port("http", "0.0.0.0", 18080, 80)]))
            .await
            .unwrap();
        let own = inside(&status);
        let _server = own.serve(80);
        let mut reach = network.reach();
        let found = tokio::time::timeout(
            Duration::from_secs(5),
            reach.wait_for(|r| *r == ForwardingMode::Proxied),
        );
        drop(found.await.expect("the probe detects the drop policy").unwrap());

        // Outbound traffic is dropped.
        let (outside, outward) = (harness.client.serve(9000), own.clone());
        assert!(blocking(move || outward.tcp(CLIENT, 9000)).await.is_err());
        drop(outside);

        // The userland proxy hides the client's address, but the port responds from the LAN, the
        // host and the allocation.
        for (from, to) in [
            (&harness.client, HOST),
            (&harness.host, "127.0.0.1"),
            (&harness.host, "::1"),
            (&own, HOST),
        ] {
            let (from, to) = (from.clone(), to.to_owned());
            let responses = blocking(move || (from.tcp(&to, 18080), from.udp(&to, 18080))).await;
            assert!(responses.0.is_ok() && responses.1.is_ok(), "{responses:?}");
        }

        // Once the operator adds the suggested rules, DNAT resumes and preserves the client's
        // address.
        let host = harness.host.clone();
        blocking(move || {
            host.sh("nft insert rule ip filter FORWARD iifname stead0 accept
                     nft insert rule ip filter FORWARD oifname stead0 accept")
        })
        .await;
        let client = harness.client.clone();
        until("forwarded again", move || client.tcp(HOST, 18080).is_ok_and(|seen| seen == CLIENT))
            .await;
        assert_eq!(*network.reach().borrow(), ForwardingMode::Forwarded);
        network.teardown("docker").await.unwrap();
    });
}

/// Returns commands that create Docker's chains, with one operator rule.
fn docker(iptables: &str) -> String {
    format!(
        "{iptables} -N DOCKER-USER; {iptables} -A DOCKER-USER -s 10.77.0.9 -j DROP; {iptables} -A DOCKER-USER -j RETURN
         {iptables} -P FORWARD DROP; {iptables} -I FORWARD -j DOCKER-USER"
    )
}

fn docker_lets_the_bridge_through(iptables: &'static str) {
    let Some(harness) = Harness::new() else { return };
    harness.host.sh(&docker(iptables));
    harness.with_network(move |harness, network| async move {
        let host = harness.host.clone();
        let chain = move || host.sh(&format!("{iptables} -S DOCKER-USER"));
        let before = blocking(chain.clone()).await;
        let status = network
            .setup(&bridge("docker", vec![port("http", "0.0.0.0", 18080, 80)]))
            .await
            .unwrap();
        let own = inside(&status);
        let (_server, _outside) = (own.serve(80), harness.client.serve(9000));
        until("outbound traffic passes", move || {
            own.tcp(CLIENT, 9000).is_ok_and(|seen| seen == HOST)
        })
        .await;
        let client = harness.client.clone();
        assert_eq!(blocking(move || client.tcp(HOST, 18080)).await.unwrap(), CLIENT);
        assert_eq!(*network.reach().borrow(), ForwardingMode::Forwarded);
        let during = blocking(chain.clone()).await;
        assert!(
            during.lines().nth(1) == before.lines().nth(1),
            "the operator's rule stays first: {during}"
        );

        // The mesh creates its link, and then its table.
        let (host, listing) = (harness.host.clone(), chain.clone());
        blocking(move || host.sh("ip link add stead-wg type bridge; nft add table inet mesh"))
            .await;
        until("the mesh is admitted", move || listing().contains("-i stead-wg -o stead0")).await;

        network.teardown("docker").await.unwrap();
        network.remove_all().await.unwrap();
        assert_eq!(blocking(chain).await, before, "stead's rules are removed");
    });
}

#[test]
fn docker_lets_the_bridge_through_with_iptables_of_nftables() {
    docker_lets_the_bridge_through("iptables-nft");
}

#[test]
fn docker_lets_the_bridge_through_with_legacy_iptables() {
    docker_lets_the_bridge_through("iptables-legacy");
}

#[test]
fn a_drop_policy_that_comes_later_is_noticed() {
    let Some(harness) = Harness::new() else { return };
    harness.with_network(|harness, network| async move {
        let status = network
            .setup(&bridge("later", vec![port("http", "0.0.0.0", 18080, 80)]))
            .await
            .unwrap();
        let _server = inside(&status).serve(80);
        let (client, host) = (harness.client.clone(), harness.host.clone());
        let seen = blocking(move || {
            let seen = client.tcp(HOST, 18080);
            host.sh(DROP);
            seen
        });
        assert_eq!(seen.await.unwrap(), CLIENT);
        let client = harness.client.clone();
        until("proxied", move || client.tcp(HOST, 18080).is_ok_and(|seen| seen == "172.26.64.1"))
            .await;
        network.teardown("later").await.unwrap();
    });
}

#[test]
fn ipv6_drop_policy_does_not_affect_ipv4() {
    let Some(harness) = Harness::new() else { return };
    harness.host.sh(&DROP.replace("table ip ", "table ip6 "));
    harness.with_network(|harness, network| async move {
        let ports = vec![port("http", "0.0.0.0", 18080, 80)];
        let status = network.setup(&bridge("six", ports)).await.unwrap();
        let _server = inside(&status).serve(80);
        let (client, host) = (harness.client.clone(), harness.host.clone());
        let requester = client.clone();
        until("proxied", move || requester.tcp(HOST_V6, 18080).is_ok()).await;
        let requester = client.clone();
        assert_eq!(blocking(move || requester.tcp(HOST, 18080)).await.unwrap(), CLIENT);
        blocking(move || host.sh("nft delete table ip6 filter")).await;
        until("forwarded again", move || {
            client.tcp(HOST_V6, 18080).is_ok_and(|seen| seen == CLIENT_V6)
        })
        .await;
        network.teardown("six").await.unwrap();
    });
}
