//! Compiles the JSON readers and writers of the large types once, for all dependent crates.

use serde::Serialize;

use crate::acl::{AclPolicy, AclRole, AclToken};
use crate::host_volume::HostVolume;
use crate::job::{JobSubmission, JobSummary};
use crate::{Allocation, Deployment, Evaluation, Job, Node, ServiceRegistration, Variable, csi};

stead_sys::share_json_readers![
    AclPolicy,
    AclRole,
    AclToken,
    Allocation,
    Deployment,
    Evaluation,
    HostVolume,
    Job,
    JobSubmission,
    JobSummary,
    Node,
    ServiceRegistration,
    Variable,
    csi::Plugin,
    csi::Volume
];

/// The counterpart of `JSON_READERS` for serialization. Never read.
pub static JSON_WRITERS: &[fn() -> bool] = &[
    write::<Allocation>,
    write::<Deployment>,
    write::<Evaluation>,
    write::<HostVolume>,
    write::<Job>,
    write::<Node>,
    write::<csi::Volume>,
];

fn write<T: Default + Serialize>() -> bool {
    let value = T::default();
    serde_json::to_vec(&value).is_ok()
        && crate::sparse_json::text(&value).is_ok()
        && serde_json::to_value(value).is_ok()
}
