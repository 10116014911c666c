//! Records which node holds the data that each instance of a job wrote to a host volume.
//!
//! Volumes of the same name on two nodes are different directories. The scheduler places an instance
//! only on the node of its claims, until an operator releases them.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::Index;
use super::allocation::{Allocation, ClientStatus};
use super::id::{JobKey, NodeId};
use super::job::{Job, JobType};
use super::named_volume::Backing;
use super::node::Node;
use super::volume_use::{VolumeUse, has_volumes};

/// Location of a host volume's data, as its node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeLocality {
    /// Only this node has the data, and jobs that write it are claimed for the node.
    Local,
    /// Other nodes see the same data.
    Shared,
}

impl VolumeLocality {
    /// Returns the name of the node attribute that describes `volume`.
    pub fn attribute(volume: &str) -> String {
        format!("stead.host_volume.{volume}")
    }

    /// Returns the attribute's value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Shared => "shared",
        }
    }

    /// Reads the attribute. A node without safe defaults does not report local volumes.
    pub fn of(node: &Node, volume: &str) -> Option<Self> {
        let value = node.attributes.get(&Self::attribute(volume))?;
        [Self::Local, Self::Shared].into_iter().find(|locality| locality.as_str() == value)
    }
}

/// The node on which one instance of a group last used one volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeClaim {
    /// Name of the host volume.
    pub volume: String,
    /// UUID of a dynamic volume. The claim ends when that volume is deleted.
    #[serde(rename = "VolumeID", skip_serializing_if = "String::is_empty")]
    pub volume_id: String,
    /// Name of the task group.
    pub group: String,
    /// Index in the allocation's name.
    pub instance: u64,
    /// The node with the data.
    #[serde(rename = "NodeID")]
    pub node_id: NodeId,
    /// Name of the node, which may have been garbage-collected since.
    pub node_name: String,
    /// Create index of the newest allocation that used the volume.
    pub alloc_index: Index,
    /// Whether an operator released the claim. It is retained so that only a newer allocation can
    /// claim the volume again.
    pub released: bool,
}

impl VolumeClaim {
    /// The `volume` of a claim that a move makes. It applies whatever the instance mounts. Without a
    /// node, it keeps the instance from being placed at all.
    pub const MOVED: &str = "(moved)";

    /// Whether the claim restricts placement. `node` is the claimed node, if it still exists, and
    /// `exists` looks up the ID of a dynamic volume.
    pub fn is_binding(&self, node: Option<&Node>, exists: impl FnOnce(&str) -> bool) -> bool {
        if !self.volume_id.is_empty() {
            return !self.released && exists(&self.volume_id);
        }
        // A volume that has disappeared from its node is probably an unmounted disk.
        let is_exempt = |node: &Node| {
            let volume = node.host_volumes.get(&self.volume);
            volume.is_some_and(|info| !is_local(node, &self.volume, &info.id))
        };
        !self.released && !node.is_some_and(is_exempt)
    }
}

/// Whether the volume under `key` ties jobs to the node. `id` is empty for a static volume, which
/// does so only on a node with safe defaults.
fn is_local(node: &Node, key: &str, id: &str) -> bool {
    VolumeLocality::of(node, key).map_or(!id.is_empty(), |found| found == VolumeLocality::Local)
}

/// The claims of one job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeClaims {
    /// At most one claim for each group, instance and volume.
    pub claims: Vec<VolumeClaim>,
}

impl VolumeClaims {
    /// Returns the job that owns the claims of `job`. Periodic and dispatched runs share those of
    /// their parent.
    pub fn owner(job: &Job) -> JobKey {
        let id = if job.parent_id.is_empty() { &job.id } else { &job.parent_id };
        JobKey::new(job.namespace.as_str(), id.as_str())
    }

    /// Whether `alloc` has run with volumes and belongs to a job that can move between nodes.
    pub fn concerns(alloc: &Allocation) -> bool {
        let moves = |job: &Job| matches!(job.kind, JobType::Service | JobType::Batch);
        alloc.job.as_deref().is_some_and(moves)
            && alloc.group().is_some_and(has_volumes)
            && (alloc.client_status == ClientStatus::Running
                || alloc.task_states.values().any(|task| !task.started_at.is_never()))
    }

    /// Whether such a use makes and honours claims. A sticky volume has the claims of its group.
    pub fn applies_to(used: &VolumeUse) -> bool {
        used.writes && used.backing == Backing::Local && !used.is_sticky()
    }

    /// Records the local volumes that `alloc` has written on `node`. Returns whether a claim
    /// changed.
    pub fn record(&mut self, alloc: &Allocation, node: &Node) -> bool {
        let Some(group) = alloc.group().filter(|_| Self::concerns(alloc)) else { return false };
        let mut has_changed = false;
        for used in VolumeUse::of_alloc(alloc).into_iter().filter(Self::applies_to) {
            let located = used.locate(node, &alloc.namespace);
            let Some((_, info)) = located.filter(|(key, info)| is_local(node, key, &info.id))
            else {
                continue;
            };
            let claim = VolumeClaim {
                volume: used.name,
                volume_id: info.id.clone(),
                group: group.name.clone(),
                instance: alloc.index().unwrap_or_default(),
                node_id: node.id.clone(),
                node_name: node.name.clone(),
                alloc_index: alloc.create_index,
                released: false,
            };
            let known = self.claims.iter_mut().find(|known| {
                known.instance == claim.instance
                    && known.volume == claim.volume
                    && known.group == claim.group
            });
            match known {
                Some(known) if known.alloc_index >= claim.alloc_index => continue,
                Some(known) => *known = claim,
                None => self.claims.push(claim),
            }
            has_changed = true;
        }
        has_changed
    }

    /// Returns the claim of one instance on `volume`. A group without claims inherits that of a
    /// group that is no longer in the job, so that renaming a group does not lose it.
    pub fn find(
        &self,
        job: &Job,
        group: &str,
        instance: u64,
        volume: &str,
    ) -> Option<&VolumeClaim> {
        let claims = self.claims.iter();
        let candidates =
            claims.filter(|claim| claim.instance == instance && claim.volume == volume);
        let own = candidates.clone().find(|claim| claim.group == group);
        let orphaned = candidates.filter(|claim| job.group(&claim.group).is_none());
        own.or_else(|| orphaned.max_by_key(|claim| claim.alloc_index))
    }
}
