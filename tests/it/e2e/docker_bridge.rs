//! Docker's bridge address and node attributes on a host without Docker.

use stead_testkit::lab::{
    GATEWAY, Isolated, await_page, eventually, page, task, web_server, with_agent,
};

use crate::STEAD;

const ADDRESS: &str = "172.17.0.1";

/// Returns a group that serves `name` on a static port. `port` is added to the port's block.
fn server(name: &str, driver: &str, number: u16, port: &str) -> String {
    let server = task("t", driver, "", "", &web_server(name, &number.to_string()));
    format!(
        "network {{\nport \"p\" {{\nstatic = {number}\n{port}\n}}\n}}\n\
         service {{\nname = {name:?}\nport = \"p\"\nprovider = \"nomad\"\n}}\n{server}"
    )
}

fn await_lookup(node: &Isolated, alloc: &str, server: &str) {
    let lookup = format!("timeout 1 nslookup -type=a published.service.stead {server}");
    eventually(&format!("{server} resolves services"), || {
        node.exec(alloc, "t", &lookup).contains("Address: 10.77.0.1").then_some(())
    });
}

#[test]
fn tasks_reach_the_host_and_nothing_else_does() {
    with_agent(STEAD, "plugin \"docker\" {\nconfig { allow_privileged = true }\n}", |node| {
        node.submit("listener", "service", &server("listener", "raw_exec", 9090, ""));
        node.submit("published", "service", &server("published", "docker", 8080, ""));
        let loopback = server("local", "raw_exec", 9091, "host_network = \"loopback\"");
        node.submit("local", "service", &loopback);
        let env = "env { FACTS = \"${attr.driver.docker.bridge_ip} \
                   ${attr.driver.docker.privileged.enabled}\" }";
        let bridged = node.service("bridged", &task("t", "docker", "", env, "sleep 1000"));
        assert_eq!(node.exec(&bridged, "t", "echo $FACTS"), format!("{GATEWAY} true"));
        let assert_reached = |alloc: &str| {
            for address in [ADDRESS, GATEWAY] {
                node.await_page_in(alloc, "t", &format!("{address}:9090"), "listener");
                node.await_page_in(alloc, "t", &format!("{address}:8080"), "published");
                await_lookup(node, alloc, address);
            }
        };
        assert_reached(&bridged);
        await_page(&node.host, "127.0.0.1:9091", "local");
        let closed =
            format!("timeout 1 wget -qO- http://{ADDRESS}:9091/ || [ $? = 127 ] || echo closed");
        assert_eq!(node.exec(&bridged, "t", &closed), "closed");

        let config = format!("network_mode = \"host\"\ndns_servers = [{ADDRESS:?}]");
        let printed =
            node.submit("host", "service", &task("t", "docker", &config, "", "sleep 1000"));
        assert!(!printed.contains("bridge address"), "{printed}");
        assert_reached(&node.started("host"));
        for port in [8080, 9090] {
            assert_eq!(page(&node.neighbour, &format!("{ADDRESS}:{port}")), None);
        }
        assert!(!node.host.sh("ip addr; ip route show table all").contains("172.17."));
        node.host
            .sh("nft list table inet $(nft list tables | grep -o ' stead-own.*') | nft -c -f -");
        node.agent.ok(&["job", "stop", "-detach", "host"]);
        eventually("the host's own traffic is left alone again", || {
            (!node.host.sh("nft list ruleset").contains("docker_bridge_output")).then_some(())
        });

        node.submit("dns", "service", &server("dns", "docker", 53, ""));
        node.await_page_in(&bridged, "t", &format!("{ADDRESS}:53"), "dns");
    });
}

#[test]
fn address_yields_to_a_lan_and_to_docker() {
    with_agent(STEAD, "", |node| {
        let client = node.service("client", &task("t", "docker", "", "", "sleep 1000"));
        let alloc = node.agent.api(&format!("/v1/allocation/{client}"));
        let own = alloc["NetworkStatus"]["Address"].as_str().unwrap().to_owned();
        // These servers reply with the address of their client.
        let (_on_host, _on_lan) = (node.host.serve(7000), node.neighbour.serve(7000));
        let await_seen_as = |node: &Isolated, port: u16, source: &str| {
            let script = format!("timeout 1 nc {ADDRESS} {port} </dev/null");
            eventually(&format!("{ADDRESS}:{port} sees {source}"), || {
                (node.exec(&client, "t", &script) == source).then_some(())
            });
        };
        await_seen_as(node, 7000, &own);
        node.neighbour.sh("ip addr add 172.17.0.1/32 dev eth0");
        node.host.sh("ip route add 172.17.0.0/16 via 10.77.0.2 table 52; ip rule add lookup 52");
        await_seen_as(node, 7000, "10.77.0.1");
        node.host.sh("ip route flush table 52");
        await_seen_as(node, 7000, &own);

        // The rules yield without an agent, to a program that listens only on Docker's bridge.
        node.agent.kill();
        node.host.sh("ip link add docker0 up type bridge; ip addr add 172.17.0.1/16 dev docker0");
        let _on_docker = node.host.serve_at(ADDRESS, 7001);
        let netns = format!("$(grep -m1 -o '/[^ ]*netns/{client}' /proc/mounts)");
        let seen = node
            .host
            .sh(&format!("nsenter --net={netns} /bin/busybox nc {ADDRESS} 7001 </dev/null"));
        assert_eq!(seen, own);
        node.agent.launch();
        await_seen_as(node, 7001, &own);
        assert!(!node.host.sh("nft list ruleset").contains("docker_bridge"));
    });
}
