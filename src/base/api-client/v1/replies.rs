//! The responses that have no view in `stead_view`, and the fields that a released view lacks.

use std::collections::BTreeMap;

use stead_model::allocation::AllocNetworkStatus;
use stead_model::csi::Volume;
use stead_model::host_volume::HostVolume;
use stead_view::{Allocation, TrashEntry};

// Field names match without regard to case, so `NodeID` needs no attribute.
crate::views! { pub, Debug, "PascalCase"
    struct WrittenVolume { volume: HostVolume, warnings: String }
    struct WrittenCsiVolumes { volumes: Vec<Volume>, warnings: String }
    struct NodeRemoval { node_id: String, certificate_revoked: bool }
    struct DeploymentUpdate { reverted_job_version: Option<u64> }
    struct DeletedKeys { deleted: u64 }
    struct WrittenSecret { version: u64 }
    struct LocalCa { certificate: String }
    struct Joined { warning: String }
    struct RegistryLogin { registry: String, username: String }
    /// Whether an upload has moved a file to the trash.
    struct Uploaded { replaced: bool }
    /// The settings of a repository that has only a Dockerfile.
    struct DockerfileSettings { port: u16, volumes: Vec<String> }
    struct Warnings { warnings: Vec<String> }
    /// The data that a deletion has moved to the trash.
    struct Trashed { trash: Option<Vec<TrashEntry>> }
    /// The copies in the trash's list that an operation still needs.
    struct CopiesInUse { in_use: Vec<TrashEntry> }
    /// The allocations of a volume or a plugin.
    struct UsedBy { allocations: Vec<Allocation> }
    struct AllocNetwork { network_status: Option<AllocNetworkStatus> }
    struct JobOutline { task_groups: Vec<GroupOutline>, meta: BTreeMap<String, String> }
    struct GroupOutline { name: String, tasks: Vec<TaskOutline> }
    struct TaskOutline { name: String, lifecycle: Option<crate::Ignored> }
    /// A job's meta in a list that was read with `meta=true`.
    struct ListedMeta { meta: BTreeMap<String, String> }
}
