//! The in-memory tables, and the insert and remove operations that keep their secondary indexes
//! consistent.

use std::sync::Arc;

use imbl::OrdMap;
use stead_model::job::{JobSubmission, JobSummary};
use stead_model::usage::NodeUsage;
use stead_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Index, Job, JobKey, KeyId,
    Node, NodeId, RootKey, SealedVariable, ServiceKey, VariableKey,
};

use super::acl::AclTables;
use super::command::RowTable;
use super::index::MultiIndex;
use super::job_class::JobsByClass;
use super::key::{Table, VersionKey};
use super::restore::RestoreChunk;
use super::row::Row;

/// The rows of a plain JSON table, by key.
type Rows = OrdMap<Arc<str>, Arc<Row>>;

/// The replicated state. A clone is a cheap snapshot that shares all rows and is unaffected by
/// later changes. Only [`super::apply()`] advances the state.
#[derive(Debug, Clone, PartialEq)]
pub struct State {
    pub(crate) index: Index,
    pub(crate) table_indexes: [Index; Table::ALL.len()],
    pub(crate) cluster_id: Option<Arc<str>>,
    pub(crate) nodes: OrdMap<NodeId, Arc<Node>>,
    pub(crate) jobs: OrdMap<JobKey, Arc<Job>>,
    /// All retained job versions, including the current ones.
    pub(crate) versions: OrdMap<VersionKey, Arc<Job>>,
    pub(crate) submissions: OrdMap<(JobKey, u64), Arc<JobSubmission>>,
    pub(crate) summaries: OrdMap<JobKey, Arc<JobSummary>>,
    pub(crate) evals: OrdMap<EvalId, Arc<Evaluation>>,
    pub(crate) allocs: OrdMap<AllocId, Arc<Allocation>>,
    pub(crate) deployments: OrdMap<DeploymentId, Arc<Deployment>>,
    /// Plain JSON rows, indexed by `RowTable`.
    rows: [Rows; RowTable::COUNT],
    pub(crate) root_keys: OrdMap<KeyId, Arc<RootKey>>,
    pub(crate) variables: OrdMap<VariableKey, Arc<SealedVariable>>,
    /// Total length of the ciphertexts in `variables`.
    pub(crate) variable_bytes: usize,
    pub(crate) acl: AclTables,
    /// Chunks of the restore in progress. Chunk 0 holds only the restore's ID.
    pub(crate) restore_chunks: OrdMap<u32, Arc<RestoreChunk>>,
    pub(crate) jobs_by_class: JobsByClass,
    pub(crate) children: MultiIndex<JobKey, Arc<str>>,
    pub(crate) evals_of_job: MultiIndex<JobKey, EvalId>,
    pub(crate) deployments_of_job: MultiIndex<JobKey, DeploymentId>,
    pub(crate) allocs_of_job: MultiIndex<JobKey, AllocId>,
    pub(crate) allocs_of_eval: MultiIndex<EvalId, AllocId>,
    pub(crate) allocs_of_deployment: MultiIndex<DeploymentId, AllocId>,
    pub(crate) allocs_of_node: MultiIndex<NodeId, AllocId>,
    /// The service registry: the allocations that register each service.
    pub(crate) allocs_of_service: MultiIndex<ServiceKey, AllocId>,
    /// Non-terminal allocations only.
    pub(crate) live_of_node: MultiIndex<NodeId, AllocId>,
    pub(crate) live_of_job: MultiIndex<JobKey, AllocId>,
    /// Resources used per node by allocations that are not client-terminal.
    pub(crate) node_use: OrdMap<NodeId, Arc<NodeUsage>>,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    /// Creates the initial state, which contains only the namespace `default` and the node pools
    /// `all` and `default`.
    pub fn new() -> Self {
        let mut state = Self {
            index: 0,
            table_indexes: [0; Table::ALL.len()],
            cluster_id: None,
            nodes: OrdMap::new(),
            jobs: OrdMap::new(),
            versions: OrdMap::new(),
            submissions: OrdMap::new(),
            summaries: OrdMap::new(),
            evals: OrdMap::new(),
            allocs: OrdMap::new(),
            deployments: OrdMap::new(),
            rows: Default::default(),
            root_keys: OrdMap::new(),
            variables: OrdMap::new(),
            variable_bytes: 0,
            acl: AclTables::default(),
            restore_chunks: OrdMap::new(),
            jobs_by_class: JobsByClass::default(),
            children: MultiIndex::default(),
            evals_of_job: MultiIndex::default(),
            deployments_of_job: MultiIndex::default(),
            allocs_of_job: MultiIndex::default(),
            allocs_of_eval: MultiIndex::default(),
            allocs_of_deployment: MultiIndex::default(),
            allocs_of_node: MultiIndex::default(),
            allocs_of_service: MultiIndex::default(),
            live_of_node: MultiIndex::default(),
            live_of_job: MultiIndex::default(),
            node_use: OrdMap::new(),
        };
        for (table, key, row) in Row::built_in() {
            state.insert_row(table, key, row);
            state.table_indexes[Table::from(table).slot()] = 1;
        }
        state
    }

    pub(crate) fn touch(&mut self, table: Table) {
        self.table_indexes[table.slot()] = self.index;
    }

    pub(crate) fn insert_node(&mut self, node: Node) -> Arc<Node> {
        let node = Arc::new(node);
        self.nodes.insert(node.id.clone(), Arc::clone(&node));
        node
    }

    pub(crate) fn remove_node(&mut self, id: &NodeId) -> Option<Arc<Node>> {
        self.nodes.remove(id)
    }

    /// Stores `job` as the current version.
    pub(crate) fn insert_job(&mut self, job: Job) -> Arc<Job> {
        let job = Arc::new(job);
        let key = job.key();
        if let Some(parent) = parent_key(&job) {
            self.children.insert(parent, Arc::clone(&key.id));
        }
        self.versions.insert(version_key(&job), Arc::clone(&job));
        self.jobs_by_class.set(&key, Some(&job));
        self.jobs.insert(key, Arc::clone(&job));
        job
    }

    /// Removes the job, but not its versions.
    pub(crate) fn remove_job(&mut self, key: &JobKey) -> Option<Arc<Job>> {
        let job = self.jobs.remove(key)?;
        self.jobs_by_class.set(key, None);
        if let Some(parent) = parent_key(&job) {
            self.children.remove(parent, Arc::clone(&key.id));
        }
        Some(job)
    }

    /// Stores a version that is not the current one.
    pub(crate) fn insert_version(&mut self, job: Arc<Job>) {
        self.versions.insert(version_key(&job), job);
    }

    pub(crate) fn insert_eval(&mut self, eval: Evaluation) -> Arc<Evaluation> {
        let eval = Arc::new(eval);
        self.evals_of_job.insert(eval.job_key(), eval.id.clone());
        self.evals.insert(eval.id.clone(), Arc::clone(&eval));
        eval
    }

    pub(crate) fn remove_eval(&mut self, id: &EvalId) -> Option<Arc<Evaluation>> {
        let eval = self.evals.remove(id)?;
        self.evals_of_job.remove(eval.job_key(), id.clone());
        Some(eval)
    }

    pub(crate) fn insert_deployment(&mut self, deployment: Deployment) -> Arc<Deployment> {
        let deployment = Arc::new(deployment);
        self.deployments_of_job.insert(deployment.job_key(), deployment.id.clone());
        self.deployments.insert(deployment.id.clone(), Arc::clone(&deployment));
        deployment
    }

    pub(crate) fn remove_deployment(&mut self, id: &DeploymentId) -> Option<Arc<Deployment>> {
        let deployment = self.deployments.remove(id)?;
        self.deployments_of_job.remove(deployment.job_key(), id.clone());
        Some(deployment)
    }

    pub(crate) fn insert_alloc(&mut self, alloc: Allocation) -> Arc<Allocation> {
        let alloc = Arc::new(alloc);
        if let Some(old) = self.allocs.insert(alloc.id.clone(), Arc::clone(&alloc)) {
            self.unlink_alloc(&old);
        }
        let id = &alloc.id;
        let key = alloc.job_key();
        if !alloc.is_terminal() {
            self.live_of_node.insert(alloc.node_id.clone(), id.clone());
            self.live_of_job.insert(key.clone(), id.clone());
        }
        if !alloc.deployment_id.is_empty() {
            self.allocs_of_deployment.insert(alloc.deployment_id.clone(), id.clone());
        }
        for service in services_of(&alloc) {
            self.allocs_of_service.insert(service, id.clone());
        }
        self.update_node_usage(&alloc, NodeUsage::add);
        self.allocs_of_eval.insert(alloc.eval_id.clone(), id.clone());
        self.allocs_of_node.insert(alloc.node_id.clone(), id.clone());
        self.allocs_of_job.insert(key, id.clone());
        alloc
    }

    pub(crate) fn remove_alloc(&mut self, id: &AllocId) -> Option<Arc<Allocation>> {
        let alloc = self.allocs.remove(id)?;
        self.unlink_alloc(&alloc);
        Some(alloc)
    }

    fn unlink_alloc(&mut self, alloc: &Allocation) {
        let id = &alloc.id;
        let key = alloc.job_key();
        for service in services_of(alloc) {
            self.allocs_of_service.remove(service, id.clone());
        }
        self.update_node_usage(alloc, NodeUsage::remove);
        self.live_of_node.remove(alloc.node_id.clone(), id.clone());
        self.live_of_job.remove(key.clone(), id.clone());
        self.allocs_of_deployment.remove(alloc.deployment_id.clone(), id.clone());
        self.allocs_of_eval.remove(alloc.eval_id.clone(), id.clone());
        self.allocs_of_node.remove(alloc.node_id.clone(), id.clone());
        self.allocs_of_job.remove(key, id.clone());
    }

    fn update_node_usage(&mut self, alloc: &Allocation, count: fn(&mut NodeUsage, &Allocation)) {
        if alloc.is_client_terminal() {
            return;
        }
        let known = self.node_use.remove(&alloc.node_id);
        let mut usage = known.unwrap_or_default();
        count(Arc::make_mut(&mut usage), alloc);
        if !usage.is_empty() {
            self.node_use.insert(alloc.node_id.clone(), usage);
        }
    }

    pub(crate) fn plain(&self, table: RowTable) -> &Rows {
        &self.rows[table as usize]
    }

    pub(crate) fn plain_mut(&mut self, table: RowTable) -> &mut Rows {
        &mut self.rows[table as usize]
    }

    pub(crate) fn insert_row(&mut self, table: RowTable, key: Arc<str>, row: Row) -> Arc<Row> {
        let row = Arc::new(row);
        self.plain_mut(table).insert(key, Arc::clone(&row));
        row
    }

    pub(crate) fn insert_root_key(&mut self, key: RootKey) {
        self.root_keys.insert(key.id.clone(), Arc::new(key));
    }

    pub(crate) fn insert_variable(&mut self, variable: SealedVariable) -> Arc<SealedVariable> {
        let variable = Arc::new(variable);
        let old = self.variables.insert(variable.metadata.key.clone(), Arc::clone(&variable));
        self.variable_bytes += variable.sealed.data.len();
        self.variable_bytes -= old.map_or(0, |old| old.sealed.data.len());
        variable
    }
}

/// Returns the services that an allocation has in the registry.
fn services_of(alloc: &Allocation) -> impl Iterator<Item = ServiceKey> + '_ {
    let listed = alloc.services.iter().filter(|service| !service.withdrawn);
    listed.map(|service| ServiceKey::new(alloc.namespace.as_str(), service.name.as_str()))
}

pub(crate) fn version_key(job: &Job) -> VersionKey {
    VersionKey { job: job.key(), created: job.create_index, version: job.version }
}

/// Returns the key of the job that launched or dispatched `job`.
pub(crate) fn parent_key(job: &Job) -> Option<JobKey> {
    (!job.parent_id.is_empty()).then(|| JobKey::new(job.namespace.as_str(), job.parent_id.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_table_count_matches_the_plain_tables() {
        assert_eq!(Table::ALL.into_iter().filter_map(Table::rows).count(), RowTable::COUNT);
    }
}
