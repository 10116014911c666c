//! Storage of dynamic host volumes and of the claims of task groups with sticky volumes.
//!
//! Both are records with the key `namespace/id`, so they outlive a purge and garbage collection.
//! `apply::host_volume` derives a volume's state from its node, and writes the claims.

use std::ops::Bound;
use std::sync::Arc;

use stead_model::host_volume::{HostVolume, TaskGroupClaim};
use stead_model::volume_use::{NamedVolumeUser, VolumeUse};
use stead_model::{Allocation, NodeId};

use super::records::{RECORD_TABLE, Record};
use super::tables::State;

impl Record for HostVolume {
    const PREFIX: &'static str = "host_volumes/";
}

impl Record for TaskGroupClaim {
    const PREFIX: &'static str = "task_group_claims/";
}

/// Returns the key of a volume or claim. With an empty `id`, it is the prefix of a namespace.
pub fn record_key(namespace: &str, id: &str) -> String {
    format!("{namespace}/{id}")
}

impl State {
    /// Returns a dynamic host volume.
    pub fn host_volume(&self, namespace: &str, id: &str) -> Option<HostVolume> {
        self.record(&record_key(namespace, id)).map(|stored| stored.value)
    }

    /// Returns the dynamic host volumes of a namespace, or of all for `*`, sorted by key.
    pub fn host_volumes(&self, namespace: &str) -> impl Iterator<Item = HostVolume> + use<'_> {
        self.records::<HostVolume>(&prefix(namespace)).map(|stored| stored.value)
    }

    /// Returns the dynamic host volumes of a node. Those of other nodes are not decoded.
    pub fn host_volumes_on(&self, node: &NodeId) -> Vec<HostVolume> {
        let range = (Bound::Included(Arc::from(HostVolume::PREFIX)), Bound::Unbounded);
        let rows = self.plain(RECORD_TABLE).range::<_, Arc<str>>(range);
        rows.take_while(|(key, _)| key.starts_with(HostVolume::PREFIX))
            .filter(|(_, row)| row.value["NodeID"] == node.as_str())
            .filter_map(|(_, row)| stead_sys::json::from_ref::<HostVolume>(&row.value).ok())
            .collect()
    }

    /// Returns whether a volume holds only the files of an image.
    pub fn is_unchanged_image_volume(&self, volume: &HostVolume) -> bool {
        self.node(&volume.node_id)
            .is_some_and(|it| stead_model::image_volume::is_unchanged(volume, it))
    }

    /// Returns the allocations that use a volume and are not client-terminal.
    pub fn host_volume_users(&self, volume: &HostVolume) -> Vec<&Arc<Allocation>> {
        let is_of_image = |alloc: &Allocation| {
            let node = self.node(&volume.node_id);
            node.is_some_and(|it| {
                stead_model::image_volume::of_alloc(alloc, it).contains(&volume.name)
            })
        };
        let uses = |alloc: &&Arc<Allocation>| {
            alloc.namespace == volume.namespace
                && !alloc.is_client_terminal()
                && (VolumeUse::of_alloc(alloc).iter().any(|used| used.selects(volume))
                    || is_of_image(alloc))
        };
        self.allocs_by_node(&volume.node_id).filter(uses).collect()
    }

    /// Returns the mounts of local named volumes in a namespace. Visits every live allocation.
    pub fn named_volume_users(&self, namespace: &str) -> Vec<NamedVolumeUser> {
        let live = self.nodes().flat_map(|node| self.allocs_by_node_non_terminal(&node.id));
        let own = live.filter(|alloc| alloc.namespace == namespace);
        own.flat_map(|alloc| NamedVolumeUser::of(alloc)).collect()
    }

    /// Returns the claims of task groups in a namespace, or in all for `*`, sorted by key.
    pub fn task_group_claims(
        &self,
        namespace: &str,
    ) -> impl Iterator<Item = TaskGroupClaim> + use<'_> {
        self.records::<TaskGroupClaim>(&prefix(namespace)).map(|stored| stored.value)
    }
}

fn prefix(namespace: &str) -> String {
    if namespace == "*" { String::new() } else { record_key(namespace, "") }
}
