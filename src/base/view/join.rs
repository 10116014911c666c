//! The responses that prepare a server for new hosts.

use serde::{Deserialize, Serialize};

/// The response of `GET /v1/operator/listener`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinListener {
    /// The leader's RPC address. Empty if other hosts cannot connect.
    pub address: String,
    pub port: u16,
    /// The best comes first.
    pub candidates: Vec<JoinAddress>,
}

/// An address on which a server can accept other hosts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinAddress {
    pub address: String,
    pub interface: String,
    pub is_public: bool,
}

/// The response of `PUT /v1/operator/join-binary`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JoinBinary {
    /// The path of the download on the leader's RPC port.
    pub path: String,
    /// SHA-256, in hexadecimal.
    pub checksum: String,
    pub architecture: String,
}
