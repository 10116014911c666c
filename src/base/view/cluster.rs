//! Agents, servers, Raft, autopilot and the keyring.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// An agent's description of itself.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AgentSelf {
    pub config: AgentConfig,
    /// The agent as a server. Has no tags on a client-only agent.
    pub member: Member,
    /// Values by name, by subsystem.
    pub stats: BTreeMap<String, BTreeMap<String, Value>>,
}

impl AgentSelf {
    /// Returns the ID of the agent's node, or `None` if the agent is not a client.
    pub fn node_id(&self) -> Option<&str> {
        self.stats.get("client")?.get("node_id")?.as_str().filter(|id| !id.is_empty())
    }
}

/// An agent's configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentConfig {
    pub server: ServerConfig,
    #[serde(rename = "UI")]
    pub ui: UiConfig,
    pub stead: SteadConfig,
}

/// The `ui` block of an agent's configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UiConfig {
    pub enabled: bool,
}

/// The effective settings that Nomad's fields do not report. A stead extension.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct SteadConfig {
    #[serde(rename = "HTTP")]
    pub http: AgentHttp,
    /// Longest TTL of a token, in nanoseconds. 0 if unknown.
    #[serde(rename = "TokenMaxTTL")]
    pub token_max_ttl: i64,
}

/// An agent's HTTP listeners.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentHttp {
    /// Bind addresses, with their port.
    pub listeners: Vec<String>,
    /// The advertised `host:port`.
    pub advertised: String,
    #[serde(rename = "TLS")]
    pub is_https: bool,
    /// Whether a client needs a certificate.
    pub verifies_clients: bool,
}

/// The `server` block of an agent's configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerConfig {
    pub enabled: Option<bool>,
}

/// The result of one of `doctor`'s checks.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Finding {
    pub check: String,
    /// `good`, `warning` or `bad`.
    pub state: String,
    pub found: String,
    /// The suggested fix. Empty if the check passed.
    #[serde(rename = "Cure")]
    pub fix: String,
}

/// The server list. With `T = Value` it stays undecoded.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Members<T = Vec<Member>> {
    pub members: T,
}

/// One server.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Member {
    pub name: String,
    pub addr: String,
    pub port: u64,
    pub status: String,
    pub protocol_cur: u64,
    /// In the order of the response.
    pub tags: serde_json::Map<String, Value>,
}

/// The response to `server join`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct JoinResult {
    pub num_joined: u64,
    pub error: String,
}

/// A new join token.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(missing_debug_implementations, reason = "contains a secret")]
pub struct JoinToken {
    pub token: String,
    pub expires: String,
    /// Address of the server to join.
    pub address: String,
}

/// The Raft membership.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftConfiguration {
    pub servers: Vec<RaftPeer>,
}

impl RaftConfiguration {
    pub fn voters(&self) -> usize {
        self.servers.iter().filter(|server| server.voter).count()
    }
}

/// One server in the Raft membership.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftPeer {
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    pub address: String,
    pub leader: bool,
    pub voter: bool,
    pub raft_protocol: String,
}

/// The state of one server's Raft log.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftInfo {
    pub path: String,
    pub first_index: i64,
    pub last_index: i64,
    pub applied_index: i64,
    pub snapshot_index: i64,
    pub term: i64,
}

/// One line of a voter change's progress stream. Exactly one field is set.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResizeEvent {
    pub waiting: String,
    pub done: Option<String>,
    pub error: Option<String>,
}

/// The autopilot settings.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct AutopilotConfig {
    pub cleanup_dead_servers: bool,
    pub last_contact_threshold: String,
    pub max_trailing_logs: u64,
    pub min_quorum: u64,
    pub server_stabilization_time: String,
    pub enable_redundancy_zones: bool,
    pub disable_upgrade_migration: bool,
    pub enable_custom_upgrades: bool,
    pub modify_index: u64,
}

/// The autopilot health report.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClusterHealth {
    pub healthy: bool,
    pub failure_tolerance: i64,
    pub leader: String,
    pub voters: Vec<String>,
    pub servers: Vec<ServerHealth>,
}

/// The health of one server.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors the API's fields")]
pub struct ServerHealth {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub address: String,
    pub serf_status: String,
    pub version: String,
    pub leader: bool,
    pub voter: bool,
    pub healthy: bool,
    pub last_contact: String,
    pub last_term: u64,
    pub last_index: u64,
    pub stable_since: String,
    /// The reason why the server is unhealthy. A stead extension.
    pub trouble: Option<String>,
}

/// Metadata of a root key.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RootKey {
    #[serde(rename = "KeyID")]
    pub key_id: String,
    pub state: String,
    pub create_time: i64,
    pub publish_time: i64,
}

/// The response to a key rotation.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RotatedKey {
    pub key: RootKey,
}
