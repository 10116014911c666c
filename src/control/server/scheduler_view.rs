//! Adapts a state snapshot to the scheduler's inputs.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use stead_model::colocation::Links;
use stead_model::csi;
use stead_model::host_volume::{HostVolume, TaskGroupClaim};
use stead_model::usage::NodeUsage;
use stead_model::volume_claim::VolumeClaims;
use stead_model::volume_use::{NamedVolumeUser, has_volumes};
use stead_model::{
    AllocId, Allocation, Evaluation, Index, Job, JobKey, Node, NodeId, TaskGroup, Timestamp,
    project,
};
use stead_scheduler::{Config, Input, Lookup, NodeSet};
use stead_state::host_volumes::record_key;
use stead_state::{ApplyError, State, Table};

use crate::Server;
use crate::gate::Gate;
use crate::lease::hold::{Held, Hold};

/// A state snapshot that implements the scheduler's lookups.
#[derive(Debug, Clone)]
pub(crate) struct SchedulerView(pub(crate) Arc<State>, Rules);

/// The results of the lookups that are not in the state.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "independent rules")]
struct Rules {
    pins_image_volumes: bool,
    allows_handovers: bool,
    has_holds: bool,
}

impl Lookup for SchedulerView {
    fn corrected(&self, time: Timestamp) -> Timestamp {
        crate::delays::corrected(&stead_sys::cluster_clock::lead(), time)
    }

    fn node(&self, id: &NodeId) -> Option<Arc<Node>> {
        self.0.node(id).cloned()
    }

    fn usage(&self, id: &NodeId) -> Cow<'_, NodeUsage> {
        self.0.node_use(id)
    }

    fn alloc(&self, id: &AllocId) -> Option<Arc<Allocation>> {
        self.0.alloc(id).cloned()
    }

    fn allocs_on(&self, id: &NodeId) -> Vec<Arc<Allocation>> {
        self.0.allocs_by_node(id).filter(|alloc| !alloc.is_client_terminal()).cloned().collect()
    }

    fn job_version(&self, key: &JobKey, version: u64) -> Option<Arc<Job>> {
        self.0.job_version(key, version).cloned()
    }

    fn volume_claims(&self, owner: &JobKey) -> VolumeClaims {
        self.0.volume_claims(owner).0
    }

    fn pins_image_volumes(&self) -> bool {
        self.1.pins_image_volumes
    }

    fn allows_handovers(&self) -> bool {
        self.1.allows_handovers
    }

    fn host_volumes(&self, namespace: &str) -> Vec<HostVolume> {
        self.0.host_volumes(namespace).collect()
    }

    fn has_host_volume(&self, namespace: &str, id: &str) -> bool {
        self.0.host_volume(namespace, id).is_some()
    }

    fn task_group_claims(&self, namespace: &str) -> Vec<TaskGroupClaim> {
        self.0.task_group_claims(namespace).collect()
    }

    fn named_volume_users(&self, namespace: &str) -> Vec<NamedVolumeUser> {
        self.0.named_volume_users(namespace)
    }

    fn csi_volume(&self, namespace: &str, id: &str) -> Option<csi::Volume> {
        self.0.csi_volume(namespace, id)
    }

    fn linked_node(&self, job: &Job, group: &TaskGroup) -> Option<NodeId> {
        // A project has a constraint for its node, and a job's own preferences take precedence.
        let is_free = !project::is_project(job)
            && job.spreads.is_empty()
            && group.spreads.is_empty()
            && job.affinities.is_empty()
            && group.affinities.is_empty();
        let links = Some(Links::of(job, group)).filter(|it| is_free && !it.is_empty())?;
        let is_linked = |alloc: &&Arc<Allocation>| {
            let other = alloc.job.as_deref().zip(alloc.group());
            !alloc.is_terminal()
                && (alloc.job_id != job.id || alloc.task_group != group.name)
                && other.is_some_and(|(job, group)| links.shared(&Links::of(job, group)).is_some())
        };
        let newest = self.0.allocs().filter(is_linked).max_by_key(|alloc| alloc.create_index);
        newest.map(|alloc| alloc.node_id.clone())
    }

    fn held(&self, job: &Job) -> Held {
        if self.1.has_holds { Hold::on(&self.0, job) } else { Held::NOTHING }
    }

    fn csi_plugin(&self, id: &str) -> Option<csi::Plugin> {
        self.0.csi_plugin(id)
    }
}

impl SchedulerView {
    pub(crate) fn new(state: Arc<State>, server: &Server) -> Self {
        let allows_handovers = server.is_open(Gate::HANDOVERS);
        let pins_image_volumes = server.has_strict_volumes();
        Self(state, Rules { pins_image_volumes, allows_handovers, has_holds: true })
    }

    /// Returns the view of a dry run, whose result must hold after the current operation too.
    pub(crate) fn without_holds(state: Arc<State>, server: &Server) -> Self {
        let Self(state, rules) = Self::new(state, server);
        Self(state, Rules { has_holds: false, ..rules })
    }

    /// Fails if a record that could tie the job to its data cannot be decoded.
    pub(crate) fn check_records(&self, job: &Job) -> Result<(), ApplyError> {
        if job.task_groups.iter().any(has_volumes) {
            self.0.check_records::<HostVolume>(&record_key(&job.namespace, ""))?;
        }
        self.0.check_volume_claims(&VolumeClaims::owner(job))
    }

    /// Whether the job, or any evaluation or allocation of it, exists.
    pub(crate) fn has_job(&self, key: &JobKey) -> bool {
        self.0.job(key).is_some()
            || self.0.evals_by_job(key).next().is_some()
            || self.0.allocs_by_job(key).next().is_some()
    }

    /// Builds the scheduler's input for `eval` and the desired version of its job.
    pub(crate) fn input<'a>(
        &'a self,
        eval: &'a Evaluation,
        job: Option<Arc<Job>>,
        config: &'a Config,
        nodes: &NodeSets,
    ) -> Input<'a> {
        let state = &self.0;
        let key = eval.job_key();
        Input {
            eval,
            allocs: state.allocs_by_job(&key).cloned().collect(),
            deployment: state.latest_deployment(&key).cloned(),
            nodes: nodes.for_job(state, job.as_deref()),
            job,
            config,
            snapshot_index: state.index(),
            lookup: self,
        }
    }
}

type SetKey = (String, Vec<String>);
/// The cached sets, with the index of the nodes table that they were built from.
type Sets = (Index, HashMap<SetKey, Arc<NodeSet>>);

/// Cache of ready-node sets, invalidated by any node change.
#[derive(Debug, Default)]
pub(crate) struct NodeSets {
    /// Keyed by node pool and datacenters.
    sets: Mutex<Sets>,
}

impl NodeSets {
    /// Returns the ready nodes in the job's pool and datacenters.
    pub(crate) fn for_job(&self, state: &State, job: Option<&Job>) -> Arc<NodeSet> {
        let Some(job) = job else { return Arc::default() };
        let index = state.table_index(Table::Nodes);
        let key = (job.node_pool.clone(), job.datacenters.clone());
        {
            let mut cache = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
            if cache.0 < index {
                *cache = (index, HashMap::new());
            }
            if cache.0 == index
                && let Some(set) = cache.1.get(&key)
            {
                return Arc::clone(set);
            }
        }
        let set = Arc::new(NodeSet::new(state.nodes(), &key.0, &key.1));
        let mut cache = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
        if cache.0 == index {
            cache.1.insert(key, Arc::clone(&set));
        }
        set
    }
}
