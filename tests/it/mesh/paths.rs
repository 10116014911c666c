//! Nodes that are not simply neighbours: behind NAT, behind a firewall, or with the mesh turned off.

use stead_testkit::lab::{Agent, Namespace, Nodes, eventually};
use stead_testkit::require_program;

use super::apps::{App, PAYLOAD, host_reaches, node_of, reconfigure};
use crate::STEAD;

/// Gives the server only a public address. Moves the second node to 192.168.1.10, behind a router
/// that changes source ports and admits only replies.
fn move_behind_nat(lab: &Nodes) -> Namespace {
    let (home, router) = (&lab.nodes[1].namespace, Namespace::new());
    let path = router.path();
    home.sh(&format!(
        "ip link set lan netns {path}; ip link add eth0 up type veth peer name inside netns {path}
         ip addr add 192.168.1.10/24 dev eth0"
    ));
    router.sh("ip link set lan up; ip addr add 203.0.113.2/24 dev lan
         ip link set inside up; ip addr add 192.168.1.1/24 dev inside
         echo 1 >/proc/sys/net/ipv4/ip_forward
         echo 1 >/proc/sys/net/ipv4/conf/lan/promote_secondaries
         nft 'add table ip nat
              add chain ip nat out { type nat hook postrouting priority 100; }
              add rule ip nat out oifname lan masquerade random
              add chain ip nat through { type filter hook forward priority 0; }
              add rule ip nat through iifname lan ct state new drop'");
    home.sh("ip route add default via 192.168.1.1");
    reconfigure(lab, 1, "\"10.88.0.2\"", "\"192.168.1.10\"");
    lab.server()
        .namespace
        .sh("ip addr del 10.88.0.1/24 dev lan; ip addr add 203.0.113.1/24 dev lan
         ip route replace default via 203.0.113.254");
    for node in 0..2 {
        reconfigure(lab, node, "\"10.88.0.1\"", "\"203.0.113.1\"");
    }
    router
}

#[test]
fn a_node_behind_nat_needs_only_outgoing_connections() {
    let has_programs = || require_program("nft") && require_program("tcpdump");
    let Some(mut lab) = Nodes::new(STEAD).filter(|_| has_programs()) else { return };
    lab.add("");
    lab.add("");
    let router = move_behind_nat(&lab);
    lab.nodes.iter_mut().for_each(Agent::spawn);
    lab.await_nodes();
    let status = lab.await_mesh(2);
    let endpoint = node_of(&lab, &status, 0)["Peers"][0]["Endpoint"].clone();
    assert!(endpoint.as_str().unwrap().starts_with("203.0.113.2:"), "{endpoint}");

    let (capture, apps) = (lab.capture(), App::on_each_node(&lab));
    apps[0].await_reply(&lab, "app1");
    apps[0].await_reply(&lab, "192.168.1.10:8080");
    apps[1].await_reply(&lab, "203.0.113.1:8080");
    lab.server().ok(&["mesh", "rotate"]);
    apps[0].await_reply(&lab, "app1");

    // The router gets a new address, as after a reconnect of a home line.
    let (server_app, home_app) = (apps[0].address(&lab), apps[1].address(&lab));
    router.sh("ip addr add 203.0.113.77/24 dev lan; ip addr del 203.0.113.2/24 dev lan");
    eventually("home reaches the server", || host_reaches(&lab, 1, &server_app).then_some(()));
    eventually("the server reaches home", || host_reaches(&lab, 0, &home_app).then_some(()));

    // Like a reboot, this removes the tunnel. The next agent restores it without a server.
    lab.nodes.iter_mut().for_each(Agent::terminate);
    lab.nodes[1].ok(&["agent", "-config", "agent.hcl", "-end-tasks"]);
    assert!(!lab.nodes[1].namespace.sh("ip link").contains(stead_mesh::LINK));
    lab.nodes[1].spawn();
    eventually("the tunnel is restored", || host_reaches(&lab, 1, &server_app).then_some(()));
    assert!(!capture.contains(PAYLOAD));
}

#[test]
fn a_blocked_port_is_reported_and_a_node_can_stay_outside() {
    let Some(mut lab) = Nodes::new(STEAD).filter(|_| require_program("nft")) else { return };
    lab.add("").spawn();
    lab.add("mesh {\nenabled = true\n}\n").namespace.sh("nft 'add table inet wall
              add chain inet wall in { type filter hook input priority 0; }
              add rule inet wall in udp dport 4649 drop'");
    lab.nodes[1].spawn();
    lab.await_nodes();
    let apps = App::on_each_node(&lab);
    let await_status = |lab: &Nodes, words: &[&str]| {
        eventually(&format!("the status has {words:?}"), || {
            let text = lab.server().ok(&["mesh", "status", "-verbose"]);
            words.iter().all(|word| text.contains(word)).then_some(())
        });
    };
    await_status(
        &lab,
        &["degraded", "no handshake with node server-1", "allow UDP to 10.88.0.2:4649"],
    );
    eventually("the app serves", || host_reaches(&lab, 1, "10.88.0.2:8080").then_some(()));
    // Task traffic fails closed, while RPC still works.
    assert!(!host_reaches(&lab, 0, "10.88.0.2:8080"));
    assert_eq!(lab.exec(0, &apps[1].alloc, "t", "echo rpc"), "rpc");

    lab.nodes[1].terminate();
    reconfigure(&lab, 1, "mesh {\nenabled = true", "mesh {\nenabled = false");
    lab.nodes[1].spawn();
    await_status(&lab, &["outside", "not encrypted", "enabled = false"]);
    apps[0].await_reply(&lab, "10.88.0.2:8080");
    assert!(!lab.nodes[1].namespace.sh("ip link").contains(stead_mesh::LINK));
}
