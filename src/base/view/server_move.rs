//! The inventory of a server that moves to a new host. Internal, with no stable API.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The request of the routes below `moves/server`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerMove {
    /// ID of the old node.
    pub from: String,
    /// ID of the new node. Empty before it has joined.
    pub to: String,
    /// Paths that move too.
    pub added: BTreeSet<PathBuf>,
    /// Paths that stay on the old node.
    pub skipped: BTreeSet<PathBuf>,
}

/// An image that moves with its server, and the name that it gets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerImage {
    pub from: String,
    pub to: String,
    pub id: String,
    pub reference: String,
}

/// The data that a node still has to hand over.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Inventory {
    pub stores: Vec<Store>,
    /// Describes each thing that stays behind.
    pub left: BTreeSet<String>,
    /// The reasons why the move would fail.
    pub blockers: BTreeSet<String>,
    /// IDs of the jobs that would start, and whose tasks can have files anywhere.
    pub unconfined: BTreeSet<String>,
    /// The IDs of the jobs that publish a port on one address of the node, with that address.
    pub addresses: BTreeSet<(String, IpAddr)>,
    /// The paths that are left out, and that a job mounts.
    pub needed: BTreeSet<PathBuf>,
    /// The paths that a system job writes, unless they are left out.
    pub of_system_jobs: BTreeSet<PathBuf>,
    /// IDs of the jobs that were not working before the move.
    pub broken: BTreeSet<String>,
    /// Each copied store that has changed on the old node since, with the path that has changed last
    /// and the time of the copy in Unix seconds.
    pub changed: Vec<(PathBuf, PathBuf, i64)>,
    /// The paths that were to move, have not, and are no longer among the `stores`.
    pub dropped: BTreeSet<PathBuf>,
}

/// A volume, a directory or a file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Store {
    pub name: String,
    pub path: PathBuf,
    /// The relative paths within it that are not a part of it.
    pub cuts: Vec<PathBuf>,
    pub jobs: BTreeSet<String>,
    pub bytes: u64,
    pub is_written: bool,
    /// Whether it is a named or dynamic volume.
    pub is_volume: bool,
}
