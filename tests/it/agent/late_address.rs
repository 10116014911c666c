//! Tests of an agent whose bind address appears only after it has started.

use std::net::TcpStream;

use stead_testkit::lab::{Agent, Lan, SLEEPER, eventually};

use crate::STEAD;

const ROLES: &str = "server {\n  enabled = true\n}\nclient {\n  enabled = true\n}\n\
    plugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}";

fn add_vpn(agent: &Agent, address: &str) {
    agent.namespace.sh(&format!(
        "ip link add vpn0 type veth peer name vpn0-peer; ip link set vpn0-peer up
         ip link set vpn0 up; ip addr add {address}/32 dev vpn0"
    ));
}

/// Returns a stopped agent that binds `bind_addr`.
fn agent_on(lan: &Lan, bind_addr: &str) -> Agent {
    let agent = lan.agent("server", ROLES);
    let path = agent.dir().join("agent.hcl");
    let text = std::fs::read_to_string(&path).unwrap();
    let own = format!("bind_addr = \"{}\"", agent.ip);
    std::fs::write(path, text.replace(&own, &format!("bind_addr = {bind_addr:?}"))).unwrap();
    agent
}

/// Runs the agent once with `vpn0`, then starts it without.
fn restart_without_vpn(agent: &mut Agent) {
    add_vpn(agent, "100.64.0.9");
    agent.spawn();
    agent.wait_for_log(&["stead is running"]);
    agent.terminate();
    agent.namespace.sh("ip link del vpn0");
    agent.spawn();
    agent.wait_for_leader();
    agent.wait_for_log(&["100.64.0.9", "appears"]);
}

fn wait_for_rpc(agent: &Agent, address: &str) {
    eventually("the RPC port accepts connections", || {
        agent.on(|| TcpStream::connect((address, 4647)).ok())
    });
}

#[test]
fn literal_address_is_served_as_soon_as_it_appears() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut agent = agent_on(&lan, "100.64.0.9");
    restart_without_vpn(&mut agent);
    add_vpn(&agent, "100.64.0.9");
    wait_for_rpc(&agent, "100.64.0.9");
    agent.wait_for_log(&["missing addresses appeared"]);
}

#[test]
fn jobs_run_without_the_interface_and_the_agent_follows_its_new_address() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut agent = agent_on(&lan, "{{ GetInterfaceIP \"vpn0\" }}");
    restart_without_vpn(&mut agent);
    agent.run_job("sleeper.hcl", SLEEPER);
    let alloc = agent.await_alloc("sleeper", "running");
    let task = agent.process_of(alloc["ID"].as_str().unwrap());
    add_vpn(&agent, "100.64.0.77");
    wait_for_rpc(&agent, "100.64.0.77");
    agent.wait_for_leader();
    assert!(task.exists(), "the restart stopped the task");
}

#[test]
fn address_that_was_never_used_is_an_error() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut agent = agent_on(&lan, "{{ GetInterfaceIP \"vpn7\" }}");
    agent.spawn();
    assert!(agent.wait_for_failure().contains("no such address"));
}
