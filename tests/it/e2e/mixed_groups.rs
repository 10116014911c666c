//! Groups with a container on the bridge beside a task in the host's network.

use stead_testkit::lab::{
    Agent, GATEWAY, Isolated, LAN, PUBLIC, await_page, eventually, job, page, task, web_server,
    with_agent,
};

use super::killed::{killed_at, traces};
use crate::STEAD;

/// Returns a service on the port `label`, with a check at the address that it registers.
fn service(label: &str) -> String {
    format!(
        "service {{\nname = {label:?}\nport = {label:?}\nprovider = \"nomad\"\n\
         address_mode = \"driver\"\ncheck {{\ntype = \"http\"\npath = \"/\"\ninterval = \"1s\"\n\
         timeout = \"1s\"\n}}\n}}"
    )
}

/// Returns a group whose container has port 8080 mapped to 8081, and whose other task binds 9090.
fn group(driver: &str, config: &str) -> String {
    let inner = web_server("inner", "8081");
    let inner = task("inner", "docker", "ports = [\"inner\"]", &service("inner"), &inner);
    let outer = task("outer", driver, config, &service("outer"), &web_server("outer", "9090"));
    format!(
        "network {{\nport \"inner\" {{\nstatic = 8080\nto = 8081\n}}\n\
         port \"outer\" {{ static = 9090 }}\n}}\n{inner}{outer}"
    )
}

fn assert_separated(node: &Isolated) {
    await_page(&node.neighbour, &format!("{LAN}:8080"), "inner");
    await_page(&node.neighbour, &format!("{LAN}:9090"), "outer");
    assert_eq!(page(&node.host, "127.0.0.1:8081"), None, "the inner port is not on the host");
}

fn registered(node: &Isolated, name: &str) -> String {
    eventually(&format!("{name} passes its check"), || {
        let found = node.agent.api(&format!("/v1/service/{name}"));
        let found = found.as_array()?.first()?;
        Some(format!("{}:{}", found["Address"].as_str()?, found["Port"]))
    })
}

fn stop(node: &Isolated) {
    node.agent.ok(&["job", "stop", "-detach", "mixed"]);
    node.newest("mixed", &["complete"]);
}

#[test]
fn each_task_has_its_own_network_and_all_ports_stay_private() {
    with_agent(STEAD, "", |node| {
        let of_host = node.host.sh("readlink /proc/self/ns/net; /bin/busybox hostname");
        let facts = "readlink /proc/self/ns/net; hostname";
        for (driver, config) in [("exec", ""), ("docker", "network_mode = \"host\"")] {
            let printed = node.submit("mixed", "service", &group(driver, config));
            assert!(!printed.contains("host network"), "{printed}");
            let alloc = node.started("mixed");
            assert_separated(node);
            assert_eq!(node.exec(&alloc, "outer", facts), of_host.trim());
            assert_eq!(node.exec(&alloc, "inner", "hostname"), alloc[..8]);
            let resolver = |task| node.exec(&alloc, task, "cat /etc/resolv.conf").contains(GATEWAY);
            assert!(resolver("inner") && !resolver("outer"));
            node.await_page_in(&alloc, "inner", "$NOMAD_ADDR_outer", "outer");
            node.await_page_in(&alloc, "outer", "$NOMAD_ADDR_inner", "inner");
            assert_eq!(node.exec(&alloc, "outer", "echo -$NOMAD_ALLOC_IP_outer"), "-");
            let inside = node.exec(&alloc, "inner", "echo $NOMAD_ALLOC_ADDR_inner");
            assert_eq!(registered(node, "inner"), inside);
            assert_eq!(registered(node, "outer"), format!("{LAN}:9090"));
            node.await_page_in(&alloc, "inner", "outer:9090", "outer");
            if driver == "exec" {
                node.agent.kill();
                node.agent.launch();
                assert_eq!(node.started("mixed"), alloc);
                assert_separated(node);
                for port in [8080, 9090] {
                    assert_eq!(page(&node.internet, &format!("{PUBLIC}:{port}")), None);
                }
            }
            stop(node);
        }
        let rules = node.host.sh("nft list ruleset");
        assert!(!rules.contains("9090") && !rules.contains("8080"), "{rules}");
    });
}

#[test]
fn without_safe_defaults_the_tasks_share_the_hosts_network_until_they_are_replaced() {
    with_agent(STEAD, "safe_defaults = false", |node| {
        // Without ports, nothing about the network is journaled.
        let inner = task("inner", "docker", "", "", &web_server("inner", "127.0.0.1:8081"));
        let outer = task("outer", "raw_exec", "", "", "sleep 1000");
        let printed = node.submit("mixed", "service", &format!("{inner}{outer}"));
        assert!(printed.contains("its containers use the host network"), "{printed}");
        let alloc = node.started("mixed");
        await_page(&node.host, "127.0.0.1:8081", "inner");
        let restarts = |node: &Isolated| {
            node.agent.allocs("mixed")[0]["TaskStates"]["inner"]["Restarts"].clone()
        };
        node.reconfigure("safe_defaults = false", "safe_defaults = true");
        assert_eq!(page(&node.host, "127.0.0.1:8081").as_deref(), Some("inner"));
        node.agent.ok(&["alloc", "restart", "-task", "inner", &alloc]);
        eventually("the container has restarted", || (restarts(node) == 1).then_some(()));
        await_page(&node.host, "127.0.0.1:8081", "inner");
        stop(node);
        node.service("mixed", &group("raw_exec", ""));
        assert_separated(node);
    });
}

#[test]
fn container_beside_a_prestart_task_is_handed_over() {
    with_agent(STEAD, "", |node| {
        let version = |text: &str| {
            let first = task("first", "exec", "", "lifecycle { hook = \"prestart\" }", "true");
            let main = task("t", "docker", "ports = [\"http\"]", "", &web_server(text, "80"));
            format!(
                "network {{\nport \"http\" {{\nstatic = 8080\nto = 80\n}}\n}}\n\
                 update {{\ncanary = 1\nmin_healthy_time = \"10ms\"\n}}\n{first}{main}"
            )
        };
        let address = format!("{LAN}:8080");
        let old = node.service("mixed", &version("one"));
        node.submit("mixed", "service", &version("two"));
        eventually("the canary runs", || (node.started("mixed") != old).then_some(()));
        assert_eq!(page(&node.neighbour, &address).as_deref(), Some("one"));
        eventually("the canary is promoted", || {
            node.agent.cli(&["job", "promote", "-detach", "mixed"]).status.success().then_some(())
        });
        eventually("the new version has the port", || {
            (page(&node.neighbour, &address).expect("no request fails") == "two").then_some(())
        });
    });
}

#[test]
fn agent_killed_at_every_step_keeps_the_networks_apart() {
    with_agent(STEAD, "", |node| {
        let text = job("mixed", "service", &group("raw_exec", ""));
        let file = node.agent.job("mixed.hcl", &text);
        let runs = |agent: &Agent| agent.find_alloc("mixed", "running").is_some();
        for step in 1.. {
            let submit = |agent: &Agent| drop(agent.cli(&["job", "run", "-detach", &file]));
            let was_reached = killed_at(&mut node.agent, step, submit, runs);
            node.agent.launch();
            let alloc = node.started("mixed");
            assert_separated(node);
            stop(node);
            node.agent.ok(&["job", "stop", "-purge", "-detach", "mixed"]);
            eventually("nothing is left", || {
                node.agent.ok(&["system", "gc"]);
                traces(&node.agent, &alloc).is_empty().then_some(())
            });
            assert!(!node.host.sh("nft list ruleset").contains("9090"));
            if !was_reached {
                break;
            }
        }
    });
}
