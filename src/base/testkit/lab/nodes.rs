//! A cluster whose nodes run containers. Node `i` has the address `10.88.0.<i + 1>`.

use serde_json::{Value, json};

use super::{Agent, Lan, busybox_archive, eventually};

const SERVER: &str = "server {\nenabled = true\n}\n";
const JOINS: &str = "client {\nservers = [\"10.88.0.1\"]\n}\n";
/// Enables the client and `raw_exec`.
pub const CLIENT: &str =
    "client {\nenabled = true\n}\nplugin \"raw_exec\" {\nconfig {\nenabled = true\n}\n}\n";

/// Nodes with the image `web:1`.
#[derive(Debug)]
pub struct Nodes {
    /// The agents. The first is the server.
    pub nodes: Vec<Agent>,
    /// Their network.
    pub lan: Lan,
}

impl Nodes {
    /// Returns a cluster without nodes, or `None` after recording a skip.
    pub fn new(stead: &str) -> Option<Self> {
        Some(Self { nodes: Vec::new(), lan: Lan::new(stead)? })
    }

    /// Starts `count` nodes, whose configuration ends with `extra`.
    pub fn start(stead: &str, count: usize, extra: &str) -> Option<Self> {
        let mut lab = Self::new(stead)?;
        for _ in 0..count {
            lab.add(extra).spawn();
        }
        lab.await_nodes();
        Some(lab)
    }

    /// Adds a host with a configured but stopped agent.
    pub fn add(&mut self, extra: &str) -> &mut Agent {
        let (role, more) =
            if self.nodes.is_empty() { ("server", SERVER) } else { ("client", JOINS) };
        self.nodes.push(self.lan.agent(role, &format!("{more}{CLIENT}{extra}")));
        self.nodes.last_mut().unwrap()
    }

    /// Waits until all nodes are ready, and loads the image into each.
    pub fn await_nodes(&self) {
        self.server().wait_for_nodes("ready", self.nodes.len());
        let archive = busybox_archive(&json!({}));
        for node in &self.nodes {
            node.wait_for_leader();
            node.load_image(&archive);
        }
    }

    /// Returns the first node.
    pub fn server(&self) -> &Agent {
        &self.nodes[0]
    }

    /// Returns the name of a node.
    pub fn name(&self, node: usize) -> String {
        self.nodes[node].name().to_owned()
    }

    /// Returns a `constraint` block that selects a node.
    pub fn on(&self, node: usize) -> String {
        let name = self.name(node);
        format!("constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = {name:?}\n}}\n")
    }

    /// Waits until all tasks of an allocation of `job` run, and returns its ID.
    pub fn started(&self, job: &str) -> String {
        eventually(&format!("the tasks of {job} run"), || {
            let alloc = self.server().await_alloc(job, "running");
            let mut states = alloc["TaskStates"].as_object()?.values();
            let id = alloc["ID"].as_str()?.to_owned();
            states.all(|task| task["State"] != "pending").then_some(id)
        })
    }

    /// Runs a script in a task of an allocation on `node`, and returns its output.
    pub fn exec(&self, node: usize, alloc: &str, task: &str, script: &str) -> String {
        self.nodes[node].exec(alloc, task, script)
    }

    /// Returns the JSON of `mesh status`, or null.
    pub fn mesh_status(&self) -> Value {
        self.server().try_api("/v1/mesh/status").unwrap_or_default()
    }

    /// Waits until `count` nodes each have a handshake with the others, and returns the status.
    pub fn await_mesh(&self, count: usize) -> Value {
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
}

impl Drop for Nodes {
    fn drop(&mut self) {
        // The server stops last.
        self.nodes.reverse();
    }
}
