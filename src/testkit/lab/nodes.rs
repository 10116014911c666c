//! A cluster of nodes in network namespaces on one switch, each with the busybox image `web:1`.
//!
//! Node `i` has the address `10.88.0.<i + 1>`. The first node is the server. Dropping the lab stops
//! all tasks and data-plane processes.

use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::agent::harness::{Agent, Lan};
use crate::e2e::eventually;
use crate::e2e::handover::busybox_archive;

const SERVER: &str = "server {\nenabled = true\n}\n";
const JOINS: &str = "client {\nservers = [\"10.88.0.1\"]\n}\n";
/// Enables the client and `raw_exec`.
pub(crate) const CLIENT: &str =
    "client {\nenabled = true\n}\nplugin \"raw_exec\" {\nconfig {\nenabled = true\n}\n}\n";

pub(crate) struct Lab {
    pub(crate) nodes: Vec<Agent>,
    pub(crate) lan: Lan,
}

impl Lab {
    /// Returns a lab without nodes, or `None` after reporting a skip.
    pub(crate) fn new() -> Option<Self> {
        Some(Self { nodes: Vec::new(), lan: Lan::new()? })
    }

    /// Starts `count` nodes, whose configuration ends with `extra`.
    pub(crate) fn start(count: usize, extra: &str) -> Option<Self> {
        let mut lab = Self::new()?;
        for _ in 0..count {
            lab.add(extra).launch();
        }
        lab.await_nodes();
        Some(lab)
    }

    /// Adds a host with a configured but stopped agent.
    pub(crate) fn add(&mut self, extra: &str) -> &mut Agent {
        let (role, more) =
            if self.nodes.is_empty() { ("server", SERVER) } else { ("client", JOINS) };
        self.nodes.push(self.lan.agent(role, &format!("{more}{CLIENT}{extra}")));
        self.nodes.last_mut().unwrap()
    }

    /// Waits until all nodes are ready, and loads the image into each.
    pub(crate) fn await_nodes(&self) {
        self.server().wait_for_nodes("ready", self.nodes.len());
        let archive = self.server().dir.join("web.tar");
        std::fs::write(&archive, busybox_archive(&json!({}))).unwrap();
        for node in &self.nodes {
            node.wait_for_leader();
            node.ok(&["image", "load", archive.to_str().unwrap()]);
        }
    }

    pub(crate) fn server(&self) -> &Agent {
        &self.nodes[0]
    }

    /// Returns the name of a node.
    pub(crate) fn name(&self, node: usize) -> String {
        let config = std::fs::read_to_string(self.nodes[node].dir.join("agent.hcl")).unwrap();
        config.split('"').nth(1).unwrap().to_owned()
    }

    /// Returns a `constraint` block that selects a node.
    pub(crate) fn on(&self, node: usize) -> String {
        let name = self.name(node);
        format!("constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = {name:?}\n}}\n")
    }

    /// Waits until all tasks of an allocation of `job` run, and returns its ID.
    pub(crate) fn started(&self, job: &str) -> String {
        eventually(&format!("the tasks of {job} run"), || {
            let alloc = self.server().alloc_with(job, "running");
            let mut states = alloc["TaskStates"].as_object()?.values();
            let id = alloc["ID"].as_str()?.to_owned();
            states.all(|task| task["State"] != "pending").then_some(id)
        })
    }

    /// Runs a script in a task of an allocation on `node`, and returns its output.
    pub(crate) fn exec(&self, node: usize, alloc: &str, task: &str, script: &str) -> String {
        let command = ["alloc", "exec", "-task", task, alloc, "/bin/busybox", "sh", "-c", script];
        String::from_utf8_lossy(&self.nodes[node].cli(&command).stdout).trim().to_owned()
    }

    /// Returns the JSON of `mesh status`, or null.
    pub(crate) fn mesh_status(&self) -> Value {
        let output = self.server().cli(&["operator", "api", "/v1/mesh/status"]);
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Waits until `count` nodes each have a handshake with the others, and returns the status.
    pub(crate) fn await_mesh(&self, count: usize) -> Value {
        eventually(&format!("{count} nodes are connected"), || {
            let status = self.mesh_status();
            let is_connected = |node: &&Value| {
                let peers = node["Peers"].as_array().into_iter().flatten();
                peers.filter(|peer| peer["Connected"] == true).count() == count - 1
            };
            let connected = status["Nodes"].as_array()?.iter().filter(is_connected).count();
            (connected == count).then_some(status)
        })
    }

    /// Starts to record all packets on the switch. Needs `tcpdump`.
    pub(crate) fn capture(&self) -> Capture {
        let (file, log) = (self.server().dir.join("wire.pcap"), self.server().dir.join("wire.log"));
        let mut command = Command::new("tcpdump");
        command.args(["-i", "wire", "-Z", "root", "-U", "--immediate-mode", "-w"]).arg(&file);
        command.stdin(Stdio::null()).stderr(std::fs::File::create(&log).unwrap());
        let capture = Capture { child: self.lan.bridge.run(|| command.spawn().unwrap()), file };
        eventually("tcpdump listens", || {
            std::fs::read_to_string(&log).ok()?.contains("listening on").then_some(())
        });
        capture
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for node in self.nodes.iter_mut().rev() {
            node.terminate();
            let config = node.dir.join("agent.hcl");
            node.cli(&["agent", "-end-tasks", "-config", config.to_str().unwrap()]);
        }
    }
}

/// A running packet capture.
pub(crate) struct Capture {
    child: Child,
    file: std::path::PathBuf,
}

impl Capture {
    /// Returns whether a recorded packet contains `text`.
    pub(crate) fn contains(&self, text: &str) -> bool {
        let packets = std::fs::read(&self.file).unwrap();
        packets.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// Returns one line for each recorded packet that matches a tcpdump filter.
    pub(crate) fn packets(&self, filter: &str) -> Vec<String> {
        let mut command = Command::new("tcpdump");
        let output = command.args(["-Z", "root", "-nr"]).arg(&self.file).arg(filter).output();
        String::from_utf8_lossy(&output.unwrap().stdout).lines().map(str::to_owned).collect()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        kill(pid, Signal::SIGTERM).unwrap_or_default();
        self.child.wait().unwrap();
    }
}
