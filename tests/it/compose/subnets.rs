//! The limits of a token that may only submit jobs.

use stead_testkit::lab::{eventually, with_agent};

use crate::STEAD;

#[test]
fn a_submitter_adds_no_route_to_the_host_and_stays_isolated() {
    with_agent(STEAD, "acl {\nenabled = true\n}\n", |node| {
        let agent = &node.agent;
        let root = |args: &[&str]| super::as_root(agent, args);
        let policy = agent.job("policy.hcl", "namespace \"default\" { policy = \"write\" }");
        root(&["acl", "policy", "apply", "writer", &policy]);
        let token = root(&["acl", "token", "create", "-policy", "writer", "-t", "{{.SecretID}}"]);
        let file = |address: &str| {
            let yaml = "name: p\nx-stead-isolate: false\nservices: {a: {image: 'web:1', \
                stop_signal: SIGKILL, entrypoint: [/bin/busybox, sleep, '999'], networks: {default: {ADDRESS}}}}\n\
                networks: {default: {ipam: {config: [{subnet: 10.5.0.0/24}]}}}";
            agent.job("p.yaml", &yaml.replace("ADDRESS", address))
        };
        let has_route = || node.host.sh("ip route").contains("10.5.0.0/24");
        for (address, starts) in [("", true), ("ipv4_address: 10.5.0.9", false)] {
            let out = agent.as_root(&[
                "compose",
                "up",
                "-d",
                "-token",
                token.trim(),
                "-f",
                &file(address),
            ]);
            assert_eq!(out.status.success(), starts, "{out:?}");
            assert!(format!("{out:?}").contains("needs a management token"), "{out:?}");
            assert!(!has_route());
        }
        root(&["compose", "up", "-d", "-f", &file("ipv4_address: 10.5.0.9")]);
        eventually("the operator's subnet is routed", || has_route().then_some(()));

        let namespace = "name = \"default\"\nmeta {\nstead_isolation = \"true\"\n}\n";
        root(&["namespace", "apply", &agent.job("namespace.hcl", namespace)]);
        root(&["job", "revert", "-detach", "-token", token.trim(), "p", "0"]);
        assert!(root(&["job", "inspect", "p"]).contains(r#""stead_isolation": "true""#));
    });
}

#[test]
fn an_external_network_is_optional_and_keeps_its_subnet() {
    crate::scripts::scenario("it/compose/external");
}

#[test]
fn the_host_routes_a_subnet_through_a_container() {
    if stead_testkit::require_program("nft") {
        crate::scripts::scenario("it/compose/router");
    }
}
