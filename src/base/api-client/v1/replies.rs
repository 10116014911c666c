//! The responses that have no view in `stead_view`, and the fields that a released view lacks.

use std::collections::BTreeMap;

use stead_model::allocation::AllocNetworkStatus;
use stead_model::csi::Volume;
use stead_model::host_volume::HostVolume;
use stead_view::{Allocation, TrashEntry};

macro_rules! replies {
    ($($item:item)*) => {$(
        #[derive(Debug, Default, serde::Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        #[non_exhaustive]
        $item
    )*};
}

// Field names match without regard to case, so `NodeID` needs no attribute.
replies! {
    pub struct WrittenVolume { pub volume: HostVolume, pub warnings: String }
    pub struct WrittenCsiVolumes { pub volumes: Vec<Volume>, pub warnings: String }
    pub struct NodeRemoval { pub node_id: String, pub certificate_revoked: bool }
    pub struct DeploymentUpdate { pub reverted_job_version: Option<u64> }
    pub struct DeletedKeys { pub deleted: u64 }
    pub struct WrittenSecret { pub version: u64 }
    pub struct LocalCa { pub certificate: String }
    pub struct Joined { pub warning: String }
    pub struct Warnings { pub warnings: Vec<String> }
    /// The data that a deletion has moved to the trash.
    pub struct Trashed { pub trash: Option<Vec<TrashEntry>> }
    /// The copies in the trash's list that an operation still needs.
    pub struct CopiesInUse { pub in_use: Vec<TrashEntry> }
    /// The allocations of a volume or a plugin.
    pub struct UsedBy { pub allocations: Vec<Allocation> }
    pub struct AllocNetwork { pub network_status: Option<AllocNetworkStatus> }
    pub struct JobOutline { pub task_groups: Vec<GroupOutline>, pub meta: BTreeMap<String, String> }
    pub struct GroupOutline { pub name: String, pub tasks: Vec<TaskOutline> }
    pub struct TaskOutline { pub name: String, pub lifecycle: Option<crate::Ignored> }
    /// A job's meta in a list that was read with `meta=true`.
    pub struct ListedMeta { pub meta: BTreeMap<String, String> }
}
