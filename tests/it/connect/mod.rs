//! Connect across nodes, with real agents, proxies and containers in network namespaces.

mod example;
mod features;
mod proxy;
mod stored;

use std::process::Command;

use serde_json::Value;
use stead_testkit::lab::{Agent, eventually};

/// Runs `curl` on a host, and returns its output. It is empty if the connection fails.
fn curl(host: &Agent, args: &[&str]) -> String {
    let mut command = Command::new("curl");
    command.args(["-s", "--noproxy", "*", "--max-time", "20"]).args(args);
    String::from_utf8_lossy(&host.on(|| command.output().unwrap()).stdout).trim().to_owned()
}

/// Waits until `count` instances of a Connect service are healthy, and returns its status.
fn await_healthy(server: &Agent, name: &str, count: usize) -> Value {
    eventually(&format!("{count} instances of {name} are healthy"), || {
        let status = server.api("/v1/connect/status?namespace=*");
        let mut services = status["Services"].as_array()?.iter();
        services.find(|service| service["Name"] == name && service["Healthy"] == count).cloned()
    })
}
