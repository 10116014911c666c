//! Agents on one network, with certificates from a test CA.

use std::cell::Cell;

use super::agent::{ACL_DISABLED, Kind};
use super::{Agent, Namespace, Switch, TestCa};
use crate::require_root;

/// Time without a heartbeat after which a node is down. No test lasts that long.
const HEARTBEAT_GRACE: &str = "10m";
/// The same time in tests of node loss. It exceeds the pauses of a process on a busy host.
const SHORT_HEARTBEAT_GRACE: &str = "4s";

/// Hosts in 10.88.0.0/24, numbered from 1, and their cluster's CA.
#[derive(Debug)]
pub struct Lan {
    /// Signs the certificate of each agent.
    pub authority: TestCa,
    /// Ends the configuration of each agent that is added from now on.
    pub extra: &'static str,
    pub(super) switch: Switch,
    stead: String,
    hosts: Cell<u8>,
    heartbeat_grace: &'static str,
}

impl Lan {
    /// Returns `None` and records a skip unless run as root.
    pub fn new(stead: &str) -> Option<Self> {
        require_root().then(|| Self {
            authority: TestCa::new(),
            extra: "",
            switch: Switch::new("10.88.0"),
            stead: stead.to_owned(),
            hosts: Cell::new(0),
            heartbeat_grace: HEARTBEAT_GRACE,
        })
    }

    /// Like [`Self::new`], for a test in which [`Self::server`] must detect a lost node.
    pub fn with_node_loss(stead: &str) -> Option<Self> {
        Some(Self { heartbeat_grace: SHORT_HEARTBEAT_GRACE, ..Self::new(stead)? })
    }

    /// Disconnects a host silently: its packets are dropped.
    pub fn unplug(&self, agent: &Agent) {
        self.switch.unplug(agent.lan_settings().0);
    }

    /// Reconnects a host.
    pub fn plug(&self, agent: &Agent) {
        self.switch.plug(agent.lan_settings().0);
    }

    /// Adds a host with a configured but stopped agent, with a certificate for `role`.
    pub fn agent(&self, role: &str, more: &str) -> Agent {
        let (host, number) = (Namespace::new(), self.hosts.get() + 1);
        self.hosts.set(number);
        let ip = self.switch.attach_with_route(&host, "lan", number);
        let mut agent = Agent::new(&self.stead, host, &ip);
        agent.name = format!("{role}-{number}");
        agent.kind = Kind::OnLan { number, extra: self.extra };
        let tls = self.authority.certify(&agent.dir().join("tls"), &format!("{role}.global.nomad"));
        agent.configure(&tls, more);
        agent
    }

    /// Starts a single server and waits until it is the leader.
    pub fn server(&self) -> Agent {
        // Frequent heartbeats bring changes of the cluster to the nodes quickly.
        let config = format!(
            "server {{\n  enabled = true\n  heartbeat_grace = {:?}\n  min_heartbeat_ttl = \"500ms\"\n}}",
            self.heartbeat_grace
        );
        let mut server = self.agent("server", &config);
        server.spawn();
        server.wait_for_leader();
        server
    }

    /// Starts the first client of `server` and waits until it is ready.
    pub fn client_of(&self, server: &Agent) -> Agent {
        let mut client = self.agent("client", &client_of(&server.ip));
        client.spawn();
        server.wait_for_nodes("ready", 1);
        client
    }
}

impl Agent {
    /// Writes the configuration of an agent on a [`Lan`]. The API listens on loopback and RPC on
    /// the LAN.
    pub fn configure(&self, tls: &str, more: &str) {
        let acl = if more.contains("acl {") { "" } else { ACL_DISABLED };
        let text = format!(
            "name = \"{}\"\ndata_dir = \"{}\"\nbind_addr = \"{}\"\n\
             addresses {{\n  http = \"127.0.0.1\"\n}}\n{acl}{tls}{more}\n{}",
            self.name,
            self.dir().join("data").display(),
            self.ip,
            self.lan_settings().1
        );
        self.job("agent.hcl", &text);
    }

    fn lan_settings(&self) -> (u8, &'static str) {
        let Kind::OnLan { number, extra } = self.kind else { panic!("{} has no LAN", self.name) };
        (number, extra)
    }
}

/// A server and a client.
#[derive(Debug)]
pub struct Cluster {
    /// Dropped first, while its server still runs.
    pub client: Agent,
    /// The leader.
    pub server: Agent,
}

impl Cluster {
    /// Starts both agents and waits until the client is ready.
    pub fn new(lan: &Lan) -> Self {
        let server = lan.server();
        Self { client: lan.client_of(&server), server }
    }
}

/// Returns the configuration of a client that joins the server at `address`.
pub fn client_of(address: &str) -> String {
    format!(
        "client {{\n  enabled = true\n  servers = [\"{address}\"]\n}}\nplugin \"raw_exec\" {{\n  config {{\n    enabled = true\n  }}\n}}"
    )
}
