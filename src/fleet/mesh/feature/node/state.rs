//! The node's keys and its last feed, in a file that only root can read.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use stead_model::NodeId;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::blocking;

use crate::TunnelConfig;
use crate::feature::Config;
use crate::plan::{self, Catalog, Host, Keys};

/// Name of the file in the data directory.
const FILE: &str = "mesh.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeState {
    /// The node that the rest belongs to.
    pub node: NodeId,
    pub keys: Keys,
    #[serde(rename = "catalog")]
    pub feed: Catalog,
    /// The endpoint of the last session with each peer.
    pub learned: BTreeMap<NodeId, SocketAddr>,
}

impl NodeState {
    /// Reads the file. A missing or damaged one gives the default, and so a new key.
    pub(crate) async fn load(config: &Config) -> Self {
        let path = config.data_dir.join(FILE);
        let state = match blocking(move || std::fs::read(path)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Self::default(),
            read => read.ok().and_then(|bytes| stead_sys::json::from_slice(&bytes).ok()),
        };
        state.unwrap_or_else(|| {
            // The parser's message could quote the key.
            tracing::warn!(file = FILE, "mesh: failed to read the key; the node gets a new one");
            Self::default()
        })
    }

    pub(super) async fn save(&self, config: &Config) -> io::Result<()> {
        let (path, bytes) = (config.data_dir.join(FILE), serde_json::to_vec(self)?);
        blocking(move || write_atomic(&path, &bytes, 0o600)).await
    }

    /// Replaces the feed, and deletes the learned endpoints that it withdraws.
    pub(super) fn set_feed(&mut self, feed: Catalog) {
        let before = std::mem::replace(&mut self.feed, feed);
        let now = &self.feed;
        self.learned.retain(|id, endpoint| {
            let lists = |it: &Catalog| it.member(id).map(|it| it.endpoints.contains(endpoint));
            lists(now).is_some_and(|is_listed| is_listed || lists(&before) == Some(false))
        });
    }

    /// Returns the desired state of the tunnel, or `None` if the node needs none.
    pub(crate) fn tunnel_config(&self, config: &Config) -> Option<TunnelConfig> {
        let key = self.keys.current().filter(|_| self.feed.members.len() > 1)?;
        let links = stead_network::host_links().unwrap_or_default();
        let host = Host {
            id: &self.node,
            settings: &config.mesh,
            links: &links,
            servers: config.servers.as_ref()?,
            learned: &self.learned,
        };
        plan::tunnel_config(host, &key.secret, &self.feed)
    }
}
