//! Alerts about nodes, the quorum and disks. Each host has a receiver on its own loopback interface,
//! so a test sees which server sent an alert.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::TcpListener;
use std::path::PathBuf;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use stead_testkit::lab::{Agent, Lan, client_of, eventually};

use super::cluster::three;
use super::resize::JOINS;
use crate::STEAD;
use crate::alerts::receiver::{Receiver, alerts_in};

pub(super) const URL: &str = "http://127.0.0.1:9099/hook";

pub(super) fn receiver_on(agent: &Agent) -> Receiver {
    Receiver::on(agent.on(|| TcpListener::bind("127.0.0.1:9099").unwrap()))
}

/// Counts the alerts in a state whose subject ends with `subject`, on all hosts.
fn count(receivers: &[Receiver], subject: &str, state: &str) -> usize {
    let alerts = receivers.iter().flat_map(|receiver| alerts_in(&receiver.requests()));
    let has_subject =
        |alert: &serde_json::Value| alert["Subject"].as_str().unwrap().ends_with(subject);
    alerts.filter(|alert| has_subject(alert) && alert["State"] == state).count()
}

pub(super) fn await_alert(receivers: &[Receiver], subject: &str, state: &str) {
    let is_sent = || (count(receivers, subject, state) > 0).then_some(());
    eventually(&format!("{subject} is {state}"), is_sent);
}

fn assert_once(receivers: &[Receiver], subject: &str) {
    let counts = ["firing", "resolved"].map(|state| count(receivers, subject, state));
    assert_eq!(counts, [1, 1], "{subject}");
}

/// A small file system for the data directory of an agent that has not started.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn new(agent: &Agent) -> Self {
        let path = agent.dir().join("data");
        fs::create_dir_all(&path).unwrap();
        let options = Some("size=64m,mode=700");
        mount(Some("tmpfs"), &path, Some("tmpfs"), MsFlags::empty(), options).unwrap();
        Self(path)
    }

    /// Leaves `free` bytes.
    fn fill(&self, free: u64) {
        let bytes = stead_sys::fs::free_bytes(&self.0).unwrap() - free;
        let mut file = File::create(self.0.join("filler")).unwrap();
        io::copy(&mut io::repeat(0).take(bytes), &mut file).unwrap();
    }

    fn subject(&self, name: &str) -> String {
        format!("{name}:{}", self.0.display())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).unwrap_or_default();
    }
}

#[test]
fn a_cluster_alerts_once_across_leaders_and_without_a_quorum() {
    let Some(lan) = Lan::with_node_loss(STEAD) else { return };
    let mut servers = three(&lan);
    let receivers: Vec<_> = servers.iter().map(receiver_on).collect();
    let mut client = lan.agent("client", &client_of(&servers[2].ip));
    let disk = SmallDisk::new(&client);
    client.spawn();
    servers[0].wait_for_nodes("ready", 1);
    disk.fill(5 << 20);
    servers[1].ok(&["alert", "add", "webhook", URL]);
    await_alert(&receivers, &disk.subject("client-4"), "firing");

    client.kill();
    await_alert(&receivers, "node client-4", "firing");
    eventually("the delivery is recorded", || {
        (servers[1].api("/v1/alerts")["Channels"][0]["Queued"] == 0).then_some(())
    });
    // This write is committed after that of the delivery.
    servers[1].ok(&["var", "put", "barrier", "k=v"]);
    servers[..2].iter_mut().for_each(Agent::kill);
    await_alert(&receivers[2..], "cluster", "firing");

    servers[1].spawn();
    client.spawn();
    for subject in ["cluster", "node client-4"] {
        await_alert(&receivers, subject, "resolved");
        assert_once(&receivers, subject);
    }
    assert_eq!(count(&receivers, &disk.subject("client-4"), "firing"), 1);
}

#[test]
fn one_of_two_non_voters_reports_the_lost_leader() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = [lan.server(), lan.agent("server", JOINS), lan.agent("server", JOINS)];
    let receivers: Vec<_> = servers.iter().map(receiver_on).collect();
    servers[0].ok(&["alert", "add", "webhook", URL]);
    for server in &mut servers[1..] {
        server.spawn();
        eventually("the server has the state", || server.try_api("/v1/jobs?stale"));
        server.wait_for_leader();
    }
    servers[0].ok(&["var", "put", "barrier", "k=v"]);
    for server in &servers[1..] {
        eventually("the server has the settings", || {
            server.try_api("/v1/vars?stale")?.to_string().contains("barrier").then_some(())
        });
    }
    servers[0].kill();
    await_alert(&receivers, "cluster", "firing");
    servers[0].spawn();
    await_alert(&receivers, "cluster", "resolved");
    assert_once(&receivers, "cluster");
}

#[test]
fn a_disk_that_rejects_all_writes_is_reported_once() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.agent("server", "server {\n  enabled = true\n}");
    let disk = SmallDisk::new(&server);
    let (receivers, subject) = ([receiver_on(&server)], disk.subject("server-1"));
    server.spawn();
    server.wait_for_leader();
    server.ok(&["alert", "add", "webhook", URL]);
    disk.fill(1 << 20);
    server.fails(&["var", "put", "a", "k=v"], "is full");
    await_alert(&receivers, &subject, "firing");
    assert!(server.ok(&["alert", "status"]).contains("is nearly full"));

    fs::remove_file(disk.0.join("filler")).unwrap();
    // A change of the settings starts the next check at once.
    let add = ["alert", "add", "webhook", "-name", "other", "-events", "oom-kill", URL];
    eventually("writes succeed", || server.cli(&add).status.success().then_some(()));
    await_alert(&receivers, &subject, "resolved");
    assert_once(&receivers, &subject);
}
