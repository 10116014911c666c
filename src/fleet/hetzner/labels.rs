//! The labels that assign a server to a group, and that show which cluster created it.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Server;

pub const CLUSTER_LABEL: &str = "stead-cluster";
/// Holds the server's own name, so that labels copied to another server do not mark that one.
pub const NAME_LABEL: &str = "stead-server";
const MAX_LABEL_BYTES: usize = 63;
const MAX_PREFIX_BYTES: usize = 253;

/// The servers that one policy scales.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// ID of the cluster.
    pub cluster: String,
    /// Key of the label that holds `id`.
    pub label: String,
    /// The policy's `hcloud_group_id`.
    pub id: String,
}

impl Group {
    pub(super) fn selector(&self) -> String {
        format!("{}={}", self.label, self.id)
    }

    /// Returns the labels that mark the new server `name`.
    pub fn labels(&self, name: &str) -> BTreeMap<String, String> {
        BTreeMap::from([
            (self.label.clone(), self.id.clone()),
            (CLUSTER_LABEL.to_owned(), self.cluster.clone()),
            (NAME_LABEL.to_owned(), name.to_owned()),
        ])
    }

    /// Whether `server` counts towards the group's size. That includes the servers that another tool
    /// created for the group, but not those of another cluster.
    pub fn contains(&self, server: &Server) -> bool {
        server.labels.get(&self.label) == Some(&self.id)
            && server.labels.get(CLUSTER_LABEL).is_none_or(|cluster| *cluster == self.cluster)
    }

    /// Whether this cluster's autoscaler created `server` for the group.
    pub fn owns(&self, server: &Server) -> bool {
        self.labels(&server.name).iter().all(|(key, value)| server.labels.get(key) == Some(value))
    }
}

/// Whether `text` is a valid label value that is not empty.
pub fn is_label_value(text: &str) -> bool {
    text.len() <= MAX_LABEL_BYTES && is_word(text)
}

/// Whether `text` is a valid label key.
pub fn is_label_key(text: &str) -> bool {
    match text.split_once('/') {
        Some((prefix, name)) => {
            prefix.len() <= MAX_PREFIX_BYTES && is_word(prefix) && is_label_value(name)
        }
        None => is_label_value(text),
    }
}

fn is_word(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || matches!(c, '-' | '_' | '.'))
}
