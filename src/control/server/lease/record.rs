//! The stored form of a lease, and the objects that it covers.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use stead_model::{Job, JobKey, NodeId, VariableKey, project};
use stead_state::records::Record;
use stead_state::{Operation, State};

use super::hold::Hold;

/// A volume on any node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LeasedVolume {
    /// Empty for a static volume or a host path.
    pub namespace: String,
    /// The volume's name, or a host path.
    pub name: String,
}

/// The jobs and volumes that one operation holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Lease {
    /// ID of the operation.
    #[serde(rename = "ID")]
    pub id: String,
    /// The kind of the operation, as a noun for messages.
    pub kind: String,
    pub jobs: BTreeSet<JobKey>,
    pub volumes: BTreeSet<LeasedVolume>,
    /// The nodes with the data. They are not drained, purged or garbage-collected.
    pub nodes: BTreeSet<NodeId>,
    /// Whether a phase keeps failing. Backups and unrelated operations then do not wait.
    pub is_stuck: bool,
    /// At most one for each of `jobs`.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Hold>,
}

impl Record for Lease {
    const PREFIX: &'static str = "leases/";
}

impl Lease {
    /// Creates a lease that holds nothing.
    pub fn new(kind: &str, id: &str) -> Self {
        Self { id: id.to_owned(), kind: kind.to_owned(), ..Self::default() }
    }

    pub fn all(state: &State) -> Vec<Self> {
        state.records::<Self>("").map(|stored| stored.value).collect()
    }

    pub fn find(state: &State, id: &str) -> Option<Self> {
        state.record::<Self>(id).map(|stored| stored.value)
    }

    pub fn of_job(state: &State, key: &JobKey) -> Option<Self> {
        Self::all(state).into_iter().find(|lease| lease.jobs.contains(key))
    }

    /// Returns the name of the holder, such as `restore 1a2b3c4d`.
    pub fn holder(&self) -> String {
        format!("{} {:.8}", self.kind, self.id)
    }

    /// Returns the error for a request that would change `object`.
    pub fn refusal(&self, object: &str) -> String {
        format!(
            "{object} is locked by {}; hint: retry when it has finished, or run `stead operation \
             cancel {:.8}`",
            self.holder(),
            self.id
        )
    }

    /// Names an object that both leases cover.
    pub fn overlap(&self, other: &Self) -> Option<String> {
        let volume = |one: &Self, other: &Self| {
            other.volumes.iter().find_map(|it| one.held_volume(&it.namespace, &it.name))
        };
        let job = other.jobs.iter().find_map(|key| self.held_job(key));
        job.or_else(|| volume(self, other)).or_else(|| volume(other, self))
    }

    pub(super) fn held_job(&self, key: &JobKey) -> Option<String> {
        self.jobs.contains(key).then(|| format!("job {:?}", key.id))
    }

    /// Covers the nodes with the data, and those that run one of the jobs.
    pub(super) fn held_node(&self, state: &State, id: &NodeId) -> Option<String> {
        let node = state.node(id)?;
        let mut allocs = self.jobs.iter().flat_map(|key| state.allocs_by_job_non_terminal(key));
        let is_held = self.nodes.contains(id) || allocs.any(|alloc| alloc.node_id == *id);
        is_held.then(|| format!("node {:?}", node.name))
    }

    /// A namespace looks unused while an operation has stopped its jobs.
    pub(super) fn held_namespace(&self, name: &str) -> Option<String> {
        let is_held = self.jobs.iter().any(|key| *key.namespace == *name)
            || self.volumes.iter().any(|volume| volume.namespace == name);
        is_held.then(|| format!("namespace {name:?}"))
    }

    /// A host path also covers the paths below it.
    pub(super) fn held_volume(&self, namespace: &str, name: &str) -> Option<String> {
        let covers = |it: &&LeasedVolume| {
            (it.namespace.is_empty() || it.namespace == namespace)
                && !it.name.is_empty()
                && Path::new(name).starts_with(&it.name)
        };
        self.volumes.iter().find(covers).map(|it| format!("volume {:?}", it.name))
    }

    /// Names a leased volume that `job` would mount.
    pub(super) fn held_mount(&self, job: &Job) -> Option<String> {
        // A refused launch of a periodic job would be lost. The node's hold delays its tasks.
        let mut mounts = stead_inventory::of_job(job).filter(|_| job.parent_id.is_empty());
        mounts.find_map(|it| self.held_volume(&job.namespace, &it.name))
    }

    /// The variables of a Compose project are a part of its definition.
    pub(super) fn held_variable(&self, state: &State, key: &VariableKey) -> Option<String> {
        let id = key.path.strip_prefix("nomad/jobs/")?.split('/').next()?;
        let job = JobKey::new(&key.namespace, id);
        self.held_job(&job).filter(|_| state.job(&job).is_none_or(|it| project::is_project(it)))
    }

    /// Removes the leased objects from a garbage collection.
    pub(super) fn spare(&self, state: &State, intent: &mut Operation) {
        let Operation::Collect { evals, allocs, deployments, jobs, nodes } = intent else { return };
        let is_free = |key: JobKey| !self.jobs.contains(&key);
        evals.retain(|id| state.eval(id).is_none_or(|it| is_free(it.job_key())));
        allocs.retain(|id| state.alloc(id).is_none_or(|it| is_free(it.job_key())));
        deployments.retain(|id| state.deployment(id).is_none_or(|it| is_free(it.job_key())));
        jobs.retain(|key| !self.jobs.contains(key));
        nodes.retain(|id| !self.nodes.contains(id));
    }
}
