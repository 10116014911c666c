//! Apps on a server and on a client wake through every proxy, also without a leader.

use std::fs;

use stead_testkit::lab::{Agent, Switch, eventually};

use super::app::{App, nginx, sleeping_job};
use crate::ingress::cluster::{ADDRESSES, start_cluster};
use crate::ingress::harness::Client;
use crate::ingress::pebble::Pebble;

#[test]
fn every_proxy_wakes_an_app_with_and_without_a_leader() {
    if !stead_testkit::require_root() {
        return;
    }
    let (internet, private) = (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));
    let Some(pebble) = Pebble::start(&internet.namespace, "203.0.113.1", ADDRESSES[2]) else {
        return;
    };
    let [mut a, b, mut c] = start_cluster(&internet, &private, &pebble.agent_config());
    let clients = ADDRESSES.map(|address| Client { from: internet.namespace.clone(), address });
    let start = |name: &'static str, node: &str, agent: &Agent| {
        let group = format!(
            "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = {node:?}\n}}\n{}",
            nginx(name, &[&format!("ingress={name}.example.com")])
        );
        let text = sleeping_job(name, "1s", &group);
        let app = App::start(name, &text, &a.agent, agent, clients[0].clone());
        let views = clients.clone().map(|client| App { client, ..app.clone() });
        for view in &views {
            view.await_sleep();
        }
        views
    };
    let (on_server, on_client) = (start("one", "b", &b.agent), start("two", "c", &c.agent));
    let (restarted, booted) = (start("three", "c", &c.agent), start("four", "c", &c.agent));
    for app in on_server.iter().chain(&on_client) {
        let before = app.starts();
        app.upload(app.client.address, "with a leader");
        app.await_sleep();
        assert_eq!(app.starts(), before + 1);
    }

    clients[2].await_page("https://four.example.com/health", "sleeping");
    let orders = pebble.orders();
    let renewed = a.agent.as_root(&["ingress", "cert", "renew", "four.example.com"]);
    assert!(renewed.status.success() && pebble.orders() > orders, "{renewed:?}");
    assert_eq!(booted[2].starts(), 1, "a challenge wakes nothing");

    a.agent.terminate();
    on_server[2].upload("from-client", "without a leader");
    on_client[1].upload("from-server", "without a leader");
    c.restart();
    restarted[2].upload("file", "with the previous agent's proxy");

    c.agent.terminate();
    // The proxy exits when its control socket is deleted.
    for socket in stead_sys::daemon::sockets(&c.path("data/ingress")) {
        fs::remove_file(c.path("data/ingress").join(socket)).unwrap();
    }
    let has_exited = || (clients[2].status("http://unknown.internal") == "000").then_some(());
    eventually("the proxy has exited", has_exited);
    c.restart();
    booted[2].await_sleep();
    booted[2].upload("file", "with the stored catalog");
    assert_eq!(booted[2].starts(), 2);
}
