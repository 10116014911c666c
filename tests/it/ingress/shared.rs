//! The settings that the hosts of a cluster share, as clients on the internet and the LAN see them.

use std::fs;
use std::path::Path;

use serde_json::json;
use stead_testkit::lab::{Switch, busybox_archive, eventually, job};

use super::harness::{Client, app};
use crate::STEAD;
use crate::network::public_server::Host;

const APP: &str = "https://app.internal";
const UI: &str = "https://ui.internal/ui/login";
const PRIVATE: &str = "entry_point \"websecure\" {\nprivate = true\n}\n";
const OPEN: &str = "entry_point \"websecure\" {\nprivate = false\n}\n";
const UI_HOST: &str = "ui_host = \"ui.internal\"\n";
const ADDRESSES: [&str; 4] = ["203.0.113.2", "203.0.113.3", "203.0.113.4", "203.0.113.5"];
const LAN_ADDRESSES: [&str; 4] = ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"];

/// Hosts that join by token. The third is only a client.
struct Lab {
    hosts: Vec<Host>,
    internet: Switch,
    lan: Switch,
}

impl Lab {
    fn new() -> Option<Self> {
        stead_testkit::require_root().then(|| Self {
            hosts: Vec::new(),
            internet: Switch::with_address("203.0.113"),
            lan: Switch::with_address("10.0.0"),
        })
    }

    fn add(&mut self, program: &Path, ingress: &str) {
        let index = self.hosts.len();
        let number = u8::try_from(index).unwrap() + 2;
        let mut host = Host::new(&self.internet, number);
        self.lan.attach(&host.namespace, "eth1", number);
        program.clone_into(&mut host.agent.program);
        if let Some(first) = self.hosts.first() {
            let flags = if index == 2 { &["-client"][..] } else { &[] };
            let token = first.agent.as_root(&[&["operator", "join-token"], flags].concat());
            fs::write(host.path("data/join-token"), token.stdout).unwrap();
        }
        self.hosts.push(host);
        self.configure(index, ingress);
    }

    fn configure(&mut self, index: usize, ingress: &str) {
        let roles = match index {
            0 => "server {\nenabled = true\n}\nclient {\n",
            1 | 3 => "server {\nenabled = true\nretry_join = [\"10.0.0.2\"]\n}\nclient {\n",
            _ => "server {\nenabled = false\n}\nclient {\nservers = [\"10.0.0.2\"]\n",
        };
        let config = format!(
            "addresses {{ rpc = \"{}\" }}\ntls {{ rpc = true }}\n{roles}enabled = true\n}}\ningress {{\n{ingress}}}",
            LAN_ADDRESSES[index]
        );
        let name = format!("host{index}");
        self.hosts[index].start(&name, &config);
        self.hosts[0].await_node(&name);
    }

    fn run_app(&self) {
        let first = &self.hosts[0];
        first.agent.load_image(&busybox_archive(&json!({})));
        let group = format!(
            "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = \"host0\"\n}}\n{}",
            app("page", &["ingress=app.internal"], "")
        );
        fs::write(first.path("app.hcl"), job("app", "service", &group)).unwrap();
        first.cli(&["job", "run", "-detach", "app.hcl"]);
    }

    /// Returns the clients that get `url` from a host, among them a stranger who claims a LAN address.
    fn clients(&self, index: usize, url: &str) -> String {
        let stranger = Client { from: self.internet.namespace.clone(), address: ADDRESSES[index] };
        let lan = Client { from: self.lan.namespace.clone(), address: LAN_ADDRESSES[index] };
        let forwarded = format!("-H 'X-Forwarded-For: 10.0.0.9' {url}");
        let all =
            [("lan", &lan, url), ("proxy", &stranger, &forwarded), ("stranger", &stranger, url)];
        let admitted = all.iter().filter(|(_, client, url)| client.status(url) == "200");
        admitted.map(|it| it.0).collect::<Vec<_>>().join(" ")
    }

    fn expect(&self, url: &str, wanted: &[&str]) {
        for (index, clients) in wanted.iter().enumerate() {
            eventually(&format!("host {index} serves {url} to [{clients}]"), || {
                (self.clients(index, url) == *clients).then_some(())
            });
        }
    }

    fn lead_from_second(&self) {
        let address = "10.0.0.3:4647";
        eventually("the second server leads", || {
            self.hosts[0].agent.as_root(&[
                "operator",
                "raft",
                "transfer-leadership",
                "-peer-address",
                address,
            ]);
            (self.hosts[1].agent.try_api_as_root("/v1/status/leader")? == address).then_some(())
        });
    }

    fn await_audience(&self, audience: &str) {
        eventually(&format!("the app is shown as {audience}"), || {
            let status = self.hosts[0].agent.try_api_as_root("/v1/ingress/status")?;
            (status["Access"][0]["Audience"] == audience).then_some(())
        });
    }
}

#[test]
fn nodes_inherit_the_settings_unless_their_files_differ() {
    let Some(mut lab) = Lab::new() else { return };
    lab.add(STEAD.as_ref(), &format!("{PRIVATE}{UI_HOST}"));
    lab.run_app();
    lab.add(STEAD.as_ref(), "");
    lab.add(STEAD.as_ref(), "");
    lab.expect(APP, &["lan"; 3]);
    lab.expect(UI, &["lan"; 3]);
    lab.await_audience("private");

    lab.configure(2, OPEN);
    lab.expect(APP, &["lan", "lan", "lan proxy stranger"]);
    lab.await_audience("public");
    lab.configure(2, "");
    lab.configure(0, &format!("trusted_proxies = [\"203.0.113.1\"]\n{PRIVATE}{UI_HOST}"));
    lab.expect(APP, &["lan proxy"; 3]);

    // The next leader has no settings in its files.
    lab.add(STEAD.as_ref(), "");
    lab.hosts[0].cli(&["operator", "grow"]);
    lab.lead_from_second();
    lab.hosts[2].restart();
    lab.hosts[2].agent.wait_for_log(&["stead is running"]);
    lab.await_audience("private");
    lab.expect(APP, &["lan proxy"; 4]);
    lab.expect(UI, &["lan proxy"; 4]);
}

#[test]
fn hosts_of_0_4_0_with_different_settings_serve_the_same_after_the_upgrade() {
    let Some(before) = crate::released::binary("0.4.0") else { return };
    let Some(mut lab) = Lab::new() else { return };
    lab.add(&before, &format!("trusted_proxies = [\"203.0.113.1\"]\n{PRIVATE}{UI_HOST}"));
    lab.add(&before, "");
    lab.add(&before, PRIVATE);
    lab.add(&before, "");
    lab.hosts[0].cli(&["operator", "grow"]);
    lab.run_app();
    let check = |lab: &Lab| {
        lab.expect(APP, &["lan proxy", "lan proxy stranger", "lan"]);
        lab.expect(UI, &["lan proxy", "", ""]);
    };
    check(&lab);
    // The first upgraded leader is not the first server.
    for index in [1, 3, 0, 2] {
        lab.hosts[index].agent.program = STEAD.into();
        lab.hosts[index].restart();
        lab.hosts[index].agent.wait_for_log(&["stead is running"]);
        lab.lead_from_second();
        check(&lab);
    }
    eventually("the cluster has the first server's settings", || {
        let status = lab.hosts[0].agent.try_api_as_root("/v1/ingress/status")?;
        let runs = status["Nodes"].as_array()?.iter().all(|it| it["Status"] == "running");
        (runs && status["SettingsSource"] == "host0").then_some(())
    });
    lab.await_audience("public");
    check(&lab);
}
