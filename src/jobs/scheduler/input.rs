//! Scheduler input: the evaluation, its job, candidate nodes and configuration.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::csi;
use stead_model::hash::HashMap;
use stead_model::host_volume::{HostVolume, TaskGroupClaim};
use stead_model::job::JobType;
use stead_model::usage::{Capacity, NodeUsage};
use stead_model::volume_claim::VolumeClaims;
use stead_model::volume_use::NamedVolumeUser;
use stead_model::{
    AllocId, Allocation, Deployment, EvalId, EvalTrigger, Evaluation, Index, Job, JobKey, Node,
    NodeId, TaskGroup, Timestamp, glob,
};

use crate::hold::Held;

/// Everything that scheduling depends on, apart from the seed and the time.
#[derive(Debug, Clone)]
pub struct Input<'a> {
    /// The evaluation to process.
    pub eval: &'a Evaluation,
    /// The job, or `None` if it was purged.
    pub job: Option<Arc<Job>>,
    /// All allocations of the job, including terminal ones.
    pub allocs: Vec<Arc<Allocation>>,
    /// The job's latest deployment.
    pub deployment: Option<Arc<Deployment>>,
    /// Ready nodes in the job's pool and datacenters.
    pub nodes: Arc<NodeSet>,
    /// Scheduler configuration.
    pub config: &'a Config,
    /// Index of the state snapshot that this input was read from.
    pub snapshot_index: Index,
    /// Access to the rest of that snapshot.
    pub lookup: &'a dyn Lookup,
}

impl Input<'_> {
    /// Returns the scheduler type. The job's type takes precedence, because in Nomad the evaluation
    /// of a stopped or purged job always has type `service`.
    pub fn kind(&self) -> JobType {
        match (&self.job, self.eval.kind.as_str()) {
            (Some(job), _) => job.kind,
            (None, "batch") => JobType::Batch,
            (None, "system") => JobType::System,
            (None, "sysbatch") => JobType::Sysbatch,
            (None, _) => JobType::Service,
        }
    }

    /// Creates a follow-up evaluation for the same job.
    pub fn next_eval(&self, id: EvalId, triggered_by: EvalTrigger, now: Timestamp) -> Evaluation {
        let eval = self.eval;
        Evaluation {
            id,
            namespace: eval.namespace.clone(),
            priority: eval.priority,
            kind: self.kind().as_str().to_owned(),
            triggered_by,
            job_id: eval.job_id.clone(),
            job_modify_index: eval.job_modify_index,
            previous_eval: eval.id.clone(),
            create_time: now,
            modify_time: now,
            ..Evaluation::default()
        }
    }

    /// Whether the job is stopped or purged.
    pub fn is_stopped(&self) -> bool {
        self.job.as_ref().is_none_or(|job| job.is_stopped())
    }
}

/// Point lookups in a state snapshot.
pub trait Lookup: fmt::Debug {
    /// Returns a node by ID.
    fn node(&self, id: &NodeId) -> Option<Arc<Node>>;
    /// Returns the resources allocated on a node.
    fn usage(&self, id: &NodeId) -> Cow<'_, NodeUsage>;
    /// Returns an allocation by ID.
    fn alloc(&self, id: &AllocId) -> Option<Arc<Allocation>>;
    /// Returns a node's allocations, of all jobs, that are not client-terminal.
    fn allocs_on(&self, id: &NodeId) -> Vec<Arc<Allocation>>;
    /// Returns one version of a job.
    fn job_version(&self, key: &JobKey, version: u64) -> Option<Arc<Job>>;
    /// Converts the stored time of a past event to the current clock, which may have jumped since.
    fn corrected(&self, time: Timestamp) -> Timestamp {
        time
    }
    /// Whether a rolling-update evaluation of the job is already due in the given time range.
    /// The scheduler does not call this: deployments drive all rolling updates.
    fn will_roll(&self, _key: &JobKey, _within: Range<Timestamp>) -> bool {
        false
    }
    /// Returns the stored host volume claims of a job.
    fn volume_claims(&self, _owner: &JobKey) -> VolumeClaims {
        VolumeClaims::default()
    }
    /// Returns the dynamic host volumes of a namespace.
    fn host_volumes(&self, _namespace: &str) -> Vec<HostVolume> {
        Vec::new()
    }
    /// Whether the volume of an image ties its instance to a node, even without
    /// `stead_image_volumes = keep`.
    fn pins_image_volumes(&self) -> bool {
        false
    }
    /// Whether every server could continue a handover as the leader.
    fn allows_handovers(&self) -> bool {
        true
    }
    /// Whether a dynamic host volume exists.
    fn has_host_volume(&self, namespace: &str, id: &str) -> bool {
        self.host_volumes(namespace).iter().any(|volume| volume.id == id)
    }
    /// Returns the claims on sticky volumes in a namespace.
    fn task_group_claims(&self, _namespace: &str) -> Vec<TaskGroupClaim> {
        Vec::new()
    }
    /// Returns the mounts of local named volumes by the non-terminal allocations of a namespace.
    fn named_volume_users(&self, _namespace: &str) -> Vec<NamedVolumeUser> {
        Vec::new()
    }
    /// Returns a CSI volume as it is stored.
    fn csi_volume(&self, _namespace: &str, _id: &str) -> Option<csi::Volume> {
        None
    }
    /// Returns the node of the newest allocation that `group` can reach only from there.
    #[doc(hidden)]
    fn linked_node(&self, _job: &Job, _group: &TaskGroup) -> Option<NodeId> {
        None
    }
    /// Returns the groups that an operation has stopped.
    #[doc(hidden)]
    fn held(&self, _job: &Job) -> Held {
        Held::NOTHING
    }

    /// Returns a CSI plugin.
    fn csi_plugin(&self, _id: &str) -> Option<csi::Plugin> {
        None
    }
}

/// The ready nodes of one pool and a set of datacenters. Built when nodes change and shared between
/// evaluations.
#[derive(Debug, Default)]
pub struct NodeSet {
    nodes: Vec<Arc<Node>>,
    /// `ids`, `capacities` and `classes` are contiguous copies, so most candidate nodes are never
    /// dereferenced.
    ids: Vec<NodeId>,
    capacities: Vec<Capacity>,
    classes: Vec<Option<u32>>,
    /// The first node of each computed class.
    representatives: Vec<Arc<Node>>,
    at: HashMap<NodeId, u32>,
    by_datacenter: BTreeMap<String, i64>,
    in_pool: i64,
    /// Number of excluded nodes by reason. Filled in only if the set is empty.
    unmatched: BTreeMap<String, i64>,
}

impl NodeSet {
    /// Selects the ready nodes that are in `pool` and in a datacenter matching one of the patterns.
    /// The pool `all` matches every node.
    pub fn new<'a>(
        nodes: impl IntoIterator<Item = &'a Arc<Node>>,
        pool: &str,
        datacenters: &[String],
    ) -> Self {
        let mut set = Self::default();
        let mut class_ids: HashMap<String, u32> = HashMap::default();
        let all: Vec<&Arc<Node>> = nodes.into_iter().collect();
        for node in all.iter().copied().filter(|node| is_in_pool(node, pool)) {
            set.in_pool += 1;
            if !node.is_ready() || !in_datacenters(node, datacenters) {
                continue;
            }
            *set.by_datacenter.entry(node.datacenter.clone()).or_default() += 1;
            let class = (!node.computed_class.is_empty()).then(|| {
                *class_ids.entry(node.computed_class.clone()).or_insert_with(|| {
                    set.representatives.push(Arc::clone(node));
                    u32::try_from(set.representatives.len() - 1).unwrap_or(u32::MAX)
                })
            });
            set.classes.push(class);
            set.capacities.push(Capacity::of(node));
            set.nodes.push(Arc::clone(node));
        }
        set.ids = set.nodes.iter().map(|node| node.id.as_str().into()).collect();
        set.at = set.ids.iter().cloned().zip(0..).collect();
        if set.is_empty() {
            set.unmatched = super::unmatched::reasons(&all, pool, datacenters);
        }
        set
    }

    /// Returns the number of excluded nodes by reason if the set is empty, and nothing otherwise.
    pub(crate) fn unmatched(&self) -> &BTreeMap<String, i64> {
        &self.unmatched
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.iter()
    }

    /// Returns the number of nodes.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the set has no nodes.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns the node at index `at`.
    pub fn node(&self, at: u32) -> &Arc<Node> {
        &self.nodes[at as usize]
    }

    /// Returns the ID of the node at index `at`.
    pub fn id(&self, at: u32) -> &NodeId {
        &self.ids[at as usize]
    }

    /// Returns the capacity of the node at index `at`.
    pub fn capacity(&self, at: u32) -> &Capacity {
        &self.capacities[at as usize]
    }

    /// Returns the class index of the node at index `at`.
    pub fn class(&self, at: u32) -> Option<u32> {
        self.classes[at as usize]
    }

    /// Returns the computed class string of a class index.
    pub fn class_name(&self, class: u32) -> &str {
        &self.example(class).computed_class
    }

    /// Returns the representative node of a class.
    pub fn example(&self, class: u32) -> &Node {
        &self.representatives[class as usize]
    }

    /// Returns the number of classes.
    pub fn classes(&self) -> usize {
        self.representatives.len()
    }

    /// Returns the index of a node, or `None` if it is not in the set.
    pub fn place(&self, id: &NodeId) -> Option<u32> {
        self.at.get(id).copied()
    }

    /// Returns the number of ready nodes per datacenter.
    pub fn by_datacenter(&self) -> &BTreeMap<String, i64> {
        &self.by_datacenter
    }

    /// Returns the number of nodes in the pool, ready or not.
    pub fn in_pool(&self) -> i64 {
        self.in_pool
    }
}

/// Whether a node is in the job's pool and datacenters, ready or not.
pub fn may_host(node: &Node, job: &Job) -> bool {
    is_in_pool(node, &job.node_pool) && in_datacenters(node, &job.datacenters)
}

/// Whether a node is in a pool. `all` contains every node, and an empty name means `default`.
pub(crate) fn is_in_pool(node: &Node, pool: &str) -> bool {
    match pool {
        "all" => true,
        "" => node.node_pool == "default",
        _ => node.node_pool == pool,
    }
}

/// Whether a pattern matches the node's datacenter. `*` matches any sequence of characters and `?`
/// matches one.
pub fn in_datacenters(node: &Node, patterns: &[String]) -> bool {
    patterns.iter().any(|pattern| glob::matches(pattern, &node.datacenter))
}

/// Scoring algorithm for nodes with enough capacity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Algorithm {
    /// Prefer the most utilized nodes.
    #[default]
    #[serde(alias = "")]
    Binpack,
    /// Prefer the least utilized nodes.
    Spread,
}

/// Scheduler configuration, in the JSON format of Nomad's operator API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Nomad's configuration")]
pub struct Config {
    /// Node scoring algorithm.
    pub scheduler_algorithm: Algorithm,
    /// Job types that may preempt.
    pub preemption_config: Preemption,
    /// Whether `memory_max` takes effect.
    pub memory_oversubscription_enabled: bool,
    /// Whether job registration is restricted to operators.
    pub reject_job_registration: bool,
    /// Whether the evaluation broker is paused.
    pub pause_eval_broker: bool,
    /// Raft index at which the configuration was first set.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// Job types that may preempt lower-priority allocations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Nomad's configuration")]
pub struct Preemption {
    /// Enables preemption for system jobs.
    pub system_scheduler_enabled: bool,
    /// Enables preemption for sysbatch jobs.
    pub sys_batch_scheduler_enabled: bool,
    /// Enables preemption for batch jobs.
    pub batch_scheduler_enabled: bool,
    /// Enables preemption for service jobs.
    pub service_scheduler_enabled: bool,
}

impl Default for Preemption {
    fn default() -> Self {
        Self {
            system_scheduler_enabled: true,
            sys_batch_scheduler_enabled: false,
            batch_scheduler_enabled: false,
            service_scheduler_enabled: false,
        }
    }
}

impl Preemption {
    /// Whether jobs of this type may preempt.
    pub fn allows(&self, kind: JobType) -> bool {
        match kind {
            JobType::Service => self.service_scheduler_enabled,
            JobType::Batch => self.batch_scheduler_enabled,
            JobType::System => self.system_scheduler_enabled,
            JobType::Sysbatch => self.sys_batch_scheduler_enabled,
        }
    }
}
