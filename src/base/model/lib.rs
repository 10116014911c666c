//! The data model: jobs, groups, tasks, evaluations, allocations, deployments, nodes and plans.
//!
//! Each type serializes to the JSON that Nomad's servers return. The Raft log and the state rows
//! hold the same JSON without its zero values (see `sparse_json`), so `sqlite3 state.db` shows
//! familiar documents. Fields are only ever added, each with a default, so that a newer binary
//! reads older state.
//!
//! Submitted jobs use the all-optional types of the `api` crate, which fills in defaults and
//! validates. Every `Job` in the log has passed that validation.
//!
//! As in Nomad, an empty list or map is written as `null` (see `go_json`), and durations are
//! integer nanoseconds.
//!
//! Pure: no I/O, clock or randomness.

#![warn(clippy::wildcard_enum_match_arm)]

pub mod acl;
pub mod address_scope;
pub mod allocation;
pub mod audit;
pub mod bind_mount;
pub mod cni;
#[doc(hidden)]
pub mod colocation;
pub mod connect;
pub mod constraint;
pub mod consul;
pub mod container;
pub mod cow_vec;
pub mod cpuset;
pub mod credential;
pub mod cron;
pub mod csi;
pub mod deployment;
pub mod device;
pub mod docker_socket;
pub mod duration;
pub mod endpoint;
pub mod ephemeral_disk;
pub mod evaluation;
pub mod event;
pub mod exposure;
pub mod fault;
#[doc(hidden)]
pub mod fencing;
pub mod fixed_address;
pub mod gauge;
pub mod glob;
pub mod go_json;
#[doc(hidden)]
pub mod grant;
pub mod group;
pub mod handover;
pub mod hash;
pub mod host_data;
pub mod host_image;
pub mod host_volume;
pub mod id;
pub mod image_pin;
pub mod image_volume;
pub mod isolation;
pub mod job;
pub mod job_alias;
pub mod job_meta;
pub mod jwt;
pub mod lease;
pub mod meta;
pub mod metric;
pub mod named_volume;
pub mod network;
pub mod node;
pub mod node_data;
pub mod notice;
pub mod plan;
pub mod policy;
pub mod port_binding;
pub mod project;
pub mod reason;
pub mod regexp;
pub mod resources;
pub mod root_key;
pub mod service;
#[doc(hidden)]
pub mod shared_json;
pub mod sleep;
pub mod snapshot;
pub mod sparse_json;
pub mod standby;
pub mod startup;
pub mod task;
pub mod task_network;
pub mod time;
pub mod trash;
pub mod update_policy;
pub mod usage;
pub mod user_namespace;
pub mod variable;
pub mod vault;
pub mod vm_disk;
pub mod volume;
pub mod volume_call;
pub mod volume_claim;
pub mod volume_use;

pub use allocation::{Allocation, ClientStatus, DesiredStatus, TaskEvent, TaskState};
pub use constraint::{Affinity, Constraint, Spread, SpreadTarget};
pub use deployment::{Deployment, DeploymentStatus};
pub use evaluation::{EvalStatus, EvalTrigger, Evaluation};
pub use group::TaskGroup;
pub use id::{AllocId, DeploymentId, EvalId, JobKey, KeyId, NodeId, ServiceKey, VariableKey};
pub use job::{Job, JobStatus, JobType};
pub use metric::AllocMetric;
pub use network::{NetworkResource, Port};
pub use node::{Node, NodeStatus};
pub use plan::{Plan, PlanResult};
pub use resources::{AllocatedResources, Resources};
pub use root_key::{RootKey, RootKeyState};
pub use service::{
    AllocCheck, CheckStatus, Registration, Service, ServiceCheck, ServiceRegistration,
};
pub use snapshot::{Manifest, SealedKeyring, StoredRow};
pub use task::Task;
pub use time::{MonotonicTime, Nanos, Timestamp};
pub use variable::{Items, Sealed, SealedVariable, Variable, VariableLock, VariableMetadata};

/// Position in the Raft log. Every row records the indexes at which it was created and last
/// modified.
pub type Index = u64;

/// Nomad version that the API reports. Clients use it to detect features.
pub const NOMAD_VERSION: &str = "2.0.6";
