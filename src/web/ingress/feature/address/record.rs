//! The addresses in the replicated state.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;

use super::plan::Ownership;

/// After the last entry, the variable stays until every node has released the floating IPs.
pub(super) const PATH: &str = "ingress/addresses";

/// The entries by DNS name or floating IP.
pub(super) type Entries = BTreeMap<String, Entry>;

/// One address. It has no `Debug`, because of the token.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// Changes when the address is added again.
    pub id: String,
    /// Access to the Hetzner project of a floating IP.
    pub endpoint: String,
    pub token: String,
    /// Whether the zone's script implements the verbs for addresses.
    pub allows_script: bool,
    /// Whether the provider has accepted a write with these settings.
    pub is_proven: bool,
    /// ID of the node that the address last pointed to.
    pub node: String,
    pub node_name: String,
    /// In Unix seconds.
    pub moved_at: i64,
    pub ownership: Ownership,
}

pub(super) fn read(store: &Store) -> NodeApiResult<Entries> {
    store.get(PATH).map(Option::unwrap_or_default)
}

pub(super) fn floating_ips(entries: &Entries) -> Vec<IpAddr> {
    entries.keys().filter_map(|name| name.parse().ok()).collect()
}

pub(crate) fn stored_floating_ips(store: &Store) -> NodeApiResult<Vec<IpAddr>> {
    Ok(floating_ips(&read(store)?))
}
