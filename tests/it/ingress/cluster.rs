//! Three nodes with ACLs: the leader, another server, and a node that is only a client.

use std::fs;

use serde_json::{Value, json};
use stead_testkit::lab::{Switch, busybox_archive, eventually, job};

use super::controller::draining_app;
use super::harness::{Client, local_dir, route_of};
use super::pebble::Pebble;
use crate::network::public_server::Host;

const URL: &str = "https://app.example.com";
pub(super) const ADDRESSES: [&str; 3] = ["203.0.113.2", "203.0.113.3", "203.0.113.4"];

pub(super) fn start_cluster(internet: &Switch, private: &Switch, extra: &str) -> [Host; 3] {
    let [mut a, mut b, mut c] = [2, 3, 4].map(|number| {
        let host = Host::new(internet, number);
        private.attach(&host.namespace, "eth1", number);
        host
    });

    let config = |number: u8, server: &str, client: &str| {
        format!(
            "addresses {{ rpc = \"10.0.0.{number}\" }}\ntls {{ rpc = true }}\n\
             server {{\n{server}\n}}\nclient {{\nenabled = true\n{client}\n}}\n{extra}"
        )
    };
    a.start("a", &config(2, "enabled = true", ""));
    a.await_node("a");
    for (host, flags) in [(&b, &[][..]), (&c, &["-client"])] {
        let token = a.agent.as_root(&[&["operator", "join-token"], flags].concat());
        fs::write(host.path("data/join-token"), token.stdout).unwrap();
    }
    b.start("b", &config(3, "enabled = true\nretry_join = [\"10.0.0.2\"]", ""));
    c.start("c", &config(4, "enabled = false", "servers = [\"10.0.0.2\"]"));
    a.await_node("b");
    a.await_node("c");
    [a, b, c]
}

/// Runs the app on node `c`, with a static port.
fn submit(through: &Host, text: &str) {
    let tags = ["ingress=app.example.com", "ingress=plain.internal entrypoints=web"];
    let group = format!(
        "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = \"c\"\n}}\n{}",
        draining_app(text, &tags, "static = 8000")
    );
    fs::write(through.path("app.hcl"), job("app", "service", &group)).unwrap();
    let output = through.cli(&["job", "run", "-detach", "app.hcl"]);
    assert!(output.contains("Evaluation ID"), "{output}");
}

fn api(host: &Host, path: &str) -> Value {
    host.agent.try_api_as_root(path).unwrap_or_default()
}

/// Waits until the newest version is the only one that runs, and returns its allocation.
fn await_settled(host: &Host) -> String {
    eventually("one allocation is left", || {
        let is_deployed = api(host, "/v1/job/app/deployment")["Status"] == "successful";
        let allocs = api(host, "/v1/job/app/allocations");
        let mut running = allocs.as_array()?.iter().filter(|it| it["ClientStatus"] == "running");
        let only = running.next().filter(|_| is_deployed && running.next().is_none())?;
        Some(only["ID"].as_str()?.to_owned())
    })
}

#[test]
fn every_node_serves_one_certificate_and_a_backend_on_another_node() {
    if !stead_testkit::require_root() {
        return;
    }
    let (internet, private) = (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));

    // The challenge arrives at the node that has no server.
    let Some(pebble) = Pebble::start(&internet.namespace, "203.0.113.1", ADDRESSES[2]) else {
        return;
    };
    let [mut a, mut b, c] = start_cluster(&internet, &private, &pebble.agent_config());
    let clients = ADDRESSES.map(|address| Client { from: internet.namespace.clone(), address });
    c.agent.load_image(&busybox_archive(&json!({})));
    submit(&b, "v1");
    let status = eventually("the route is ready", || {
        let status = api(&b, "/v1/ingress/status");
        (route_of(&status, "app.example.com")["Status"] == "ready").then_some(status)
    });
    assert_eq!(status["Nodes"].as_array().unwrap().len(), 3, "{status}");
    let verified = format!("--no-insecure --cacert {} {URL}", pebble.root_file().display());
    let certificates = clients.each_ref().map(|client| {
        client.await_page(&verified, "v1");
        let connect = format!("-connect {}:443 -servername app.example.com", client.address);
        client.from.sh(&format!("openssl s_client {connect} </dev/null | openssl x509"))
    });
    assert!(certificates.iter().all(|pem| *pem == certificates[0]), "{certificates:?}");
    assert_eq!(clients[2].status("--connect-timeout 0.3 http://private-port:8000/"), "000");

    // The static port moves while the other nodes' proxies use it.
    let first = await_settled(&a);
    let loads = clients.each_ref().map(|client| client.start_load("plain.internal"));
    let slow = clients[1].start_slow(URL, local_dir(&c.path("data"), &first));
    submit(&a, "v2");
    for client in &clients {
        client.await_page(URL, "v2");
    }
    assert_eq!(slow.finish(), "v1");
    let second = await_settled(&a);

    // Without a leader, a new agent leaves its proxy's table alone.
    a.agent.terminate();
    b.restart();
    b.agent.wait_for_log(&["stead is running"]);
    assert_eq!(clients.each_ref().map(|client| client.curl(URL)), ["v2"; 3]);
    a.restart();
    eventually("every proxy runs", || {
        let status = api(&a, "/v1/ingress/status");
        status["Nodes"].as_array()?.iter().all(|node| node["Status"] == "running").then_some(())
    });
    for load in loads {
        load.finish();
    }

    // The client waits for a request through another node's proxy, for longer than other delays.
    let slow = clients[1].start_slow(URL, local_dir(&c.path("data"), &second));
    a.cli(&["job", "stop", "-detach", "app"]);
    let open = format!("/v1/allocation/{second}");
    let stopped = stead_sys::clock::monotonic();
    eventually("the other delays of the stop have passed", || {
        assert_eq!(api(&a, &open)["ClientStatus"], "running");
        (stopped.elapsed().as_millis() > 1200).then_some(())
    });
    assert_eq!(slow.finish(), "v2");
    eventually("it has stopped", || (api(&a, &open)["ClientStatus"] == "complete").then_some(()));
    assert_eq!(pebble.orders(), 1, "{}", pebble.log());
}

#[test]
fn a_node_that_boots_without_a_leader_serves_its_last_routes() {
    if !stead_testkit::require_root() {
        return;
    }
    let (internet, private) = (Switch::with_address("203.0.113"), Switch::with_address("10.0.0"));
    let Some(pebble) = Pebble::start(&internet.namespace, "203.0.113.1", ADDRESSES[2]) else {
        return;
    };
    let [mut a, _b, mut c] = start_cluster(&internet, &private, &pebble.agent_config());
    let client = Client { from: internet.namespace, address: ADDRESSES[2] };
    c.agent.load_image(&busybox_archive(&json!({})));
    submit(&a, "v1");
    let verified = format!("--no-insecure --cacert {} {URL}", pebble.root_file().display());
    client.await_page(&verified, "v1");
    let health = local_dir(&c.path("data"), &await_settled(&a)).join("health");
    // The leader's last catalog has no healthy instance, as after a shutdown.
    fs::remove_file(&health).unwrap();
    let await_outage = || {
        eventually("the route has no instance", || (client.status(URL) == "503").then_some(()));
    };
    await_outage();

    a.agent.terminate();
    c.agent.terminate();
    // The proxy exits when its control socket is deleted.
    for socket in stead_sys::daemon::sockets(&c.path("data/ingress")) {
        fs::remove_file(c.path("data/ingress").join(socket)).unwrap();
    }
    eventually("the proxy has exited", || (client.status(URL) == "000").then_some(()));
    let stored = fs::read_to_string(c.path("data/ingress/catalog")).unwrap();
    assert!(!stored.contains("PRIVATE KEY") && !stored.contains("example.com"));
    c.restart();
    await_outage();
    fs::write(&health, "").unwrap();
    client.await_page(&verified, "v1");

    a.restart();
    a.await_node("c");
    submit(&a, "v2");
    client.await_page(&verified, "v2");
}
