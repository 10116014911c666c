//! Queries on a state snapshot. Lists are sorted by ID.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use stead_model::group::ScalingPolicy;
use stead_model::job::{JobSubmission, JobSummary};
use stead_model::usage::NodeUsage;
use stead_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, EvalStatus, Evaluation, Index, Job,
    JobKey, JobType, Node, NodeId, ServiceKey, Timestamp,
};

use super::command::RowTable;
use super::key::{Table, VersionKey, job_row_key};
use super::row::Row;
use super::tables::State;

impl State {
    /// Returns the index of the last applied command.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns the index of the last change to `table`, or 0 if there was none.
    pub fn table_index(&self, table: Table) -> Index {
        self.table_indexes[table.slot()]
    }

    /// Returns the highest index of several tables, for queries that join them.
    pub fn tables_index(&self, tables: &[Table]) -> Index {
        tables.iter().map(|table| self.table_index(*table)).max().unwrap_or_default()
    }

    /// Returns the cluster ID, if it is set.
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Whether a snapshot restore is in progress.
    pub fn is_restoring(&self) -> bool {
        !self.restore_chunks.is_empty()
    }

    /// Returns a job's current version.
    pub fn job(&self, key: &JobKey) -> Option<&Arc<Job>> {
        self.jobs.get(key)
    }

    /// Returns all jobs, sorted by namespace and ID.
    pub fn jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values()
    }

    /// Returns the jobs whose ID starts with `prefix`, sorted by namespace and ID. Visits no others.
    pub fn jobs_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Job>> + 'a {
        let namespace_from = move |name: String| {
            self.jobs.range(JobKey::new(name, "")..).next().map(|(key, _)| &key.namespace)
        };
        let next = move |previous: &&Arc<str>| namespace_from(format!("{previous}\0"));
        std::iter::successors(namespace_from(String::new()), next).flat_map(move |namespace| {
            self.jobs
                .range(JobKey::new(namespace, prefix)..)
                .take_while(move |(key, _)| {
                    key.namespace == *namespace && key.id.starts_with(prefix)
                })
                .map(|(_, job)| job)
        })
    }

    /// Returns the jobs launched or dispatched from `parent`.
    pub fn children<'a>(&'a self, parent: &JobKey) -> impl Iterator<Item = &'a Arc<Job>> + use<'a> {
        let namespace = Arc::clone(&parent.namespace);
        self.children.get(parent).filter_map(move |id| {
            self.jobs.get(&JobKey::new(Arc::clone(&namespace), Arc::clone(id)))
        })
    }

    /// Returns the last launch time of a periodic job, or `Timestamp::NEVER`.
    pub fn last_launch(&self, key: &JobKey) -> Timestamp {
        let row = self.row(RowTable::PeriodicLaunches, &job_row_key(key));
        let launch = row.and_then(|row| row.value["Launch"].as_i64());
        launch.map_or(Timestamp::NEVER, Timestamp)
    }

    /// Returns a version of a job, unless the job was purged.
    pub fn job_version(&self, key: &JobKey, version: u64) -> Option<&Arc<Job>> {
        let created = self.jobs.get(key)?.create_index;
        self.versions.get(&VersionKey { job: key.clone(), created, version })
    }

    /// Returns the retained versions of a job, newest first.
    pub fn job_versions(&self, key: &JobKey) -> Vec<&Arc<Job>> {
        let Some(created) = self.jobs.get(key).map(|job| job.create_index) else {
            return Vec::new();
        };
        let mut found = self.versions_of(key, created);
        found.reverse();
        found
    }

    /// Returns the versions of the job with this create index, oldest first.
    pub(crate) fn versions_of(&self, key: &JobKey, created: Index) -> Vec<&Arc<Job>> {
        let version = |version| VersionKey { job: key.clone(), created, version };
        self.versions.range(version(0)..=version(u64::MAX)).map(|(_, job)| job).collect()
    }

    /// Returns the submitted source of a job version.
    pub fn job_submission(&self, key: &JobKey, version: u64) -> Option<&Arc<JobSubmission>> {
        self.submissions.get(&(key.clone(), version))
    }

    /// Returns a job's allocation counts by status.
    pub fn job_summary(&self, key: &JobKey) -> Option<&Arc<JobSummary>> {
        self.summaries.get(key)
    }

    /// Returns an evaluation by ID.
    pub fn eval(&self, id: &EvalId) -> Option<&Arc<Evaluation>> {
        self.evals.get(id)
    }

    /// Returns all evaluations.
    pub fn evals(&self) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.evals.values()
    }

    /// Returns the job's newest processed evaluation, and the one that explains why allocations are
    /// not placed.
    pub fn scheduling_evals(&self, job: &Job) -> (Option<&Evaluation>, Option<&Evaluation>) {
        let key = job.key();
        let evals = || {
            let all = self.evals_by_job(&key).map(Arc::as_ref);
            all.filter(|eval| eval.modify_index >= job.create_index)
        };
        let is_processed =
            |eval: &&Evaluation| matches!(eval.status, EvalStatus::Complete | EvalStatus::Failed);
        let latest = evals().filter(is_processed).max_by_key(|eval| eval.modify_index);
        let failure = if evals().any(|eval| eval.status == EvalStatus::Blocked) {
            evals().filter(|it| !it.failed_tg_allocs.is_empty()).max_by_key(|it| it.modify_index)
        } else {
            latest.filter(|_| matches!(job.kind, JobType::System | JobType::Sysbatch))
        };
        (latest, failure)
    }

    /// Returns the evaluations whose ID starts with `prefix`.
    pub fn evals_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Evaluation>> + 'a {
        self.evals
            .range(EvalId::from(prefix)..)
            .take_while(move |(id, _)| id.as_str().starts_with(prefix))
            .map(|(_, eval)| eval)
    }

    /// Returns the evaluations of a job.
    pub fn evals_by_job<'a>(
        &'a self,
        key: &JobKey,
    ) -> impl Iterator<Item = &'a Arc<Evaluation>> + use<'a> {
        self.evals_of_job.get(key).filter_map(|id| self.evals.get(id))
    }

    /// Returns an allocation by ID.
    pub fn alloc(&self, id: &AllocId) -> Option<&Arc<Allocation>> {
        self.allocs.get(id)
    }

    /// Returns all allocations.
    pub fn allocs(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocs.values()
    }

    /// Returns the allocations whose ID starts with `prefix`.
    pub fn allocs_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + 'a {
        self.allocs
            .range(AllocId::from(prefix)..)
            .take_while(move |(id, _)| id.as_str().starts_with(prefix))
            .map(|(_, alloc)| alloc)
    }

    /// Returns the allocations of a job, including those of earlier jobs with the same ID.
    pub fn allocs_by_job<'a>(
        &'a self,
        key: &JobKey,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.allocs_of_job.get(key).filter_map(|id| self.allocs.get(id))
    }

    /// Returns the allocations that an evaluation placed.
    pub fn allocs_by_eval<'a>(
        &'a self,
        id: &EvalId,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.allocs_of_eval.get(id).filter_map(|id| self.allocs.get(id))
    }

    /// Returns the allocations of a deployment.
    pub fn allocs_by_deployment<'a>(
        &'a self,
        id: &DeploymentId,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.allocs_of_deployment.get(id).filter_map(|id| self.allocs.get(id))
    }

    /// Returns the allocations that register a service.
    pub fn allocs_by_service<'a>(
        &'a self,
        key: &ServiceKey,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.allocs_of_service.get(key).filter_map(|id| self.allocs.get(id))
    }

    /// Returns each service paired with each allocation that registers it, sorted by namespace and
    /// name.
    pub fn services(&self) -> impl Iterator<Item = (&ServiceKey, &Arc<Allocation>)> {
        self.allocs_of_service.pairs().filter_map(|(key, id)| Some((key, self.allocs.get(id)?)))
    }

    /// Returns the allocations of a node.
    pub fn allocs_by_node<'a>(
        &'a self,
        id: &NodeId,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.allocs_of_node.get(id).filter_map(|id| self.allocs.get(id))
    }

    /// Returns the non-terminal allocations of a node, without scanning terminal ones.
    pub fn allocs_by_node_non_terminal<'a>(
        &'a self,
        id: &NodeId,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.live_of_node.get(id).filter_map(|id| self.allocs.get(id))
    }

    /// Returns the resources used on a node by allocations that are not client-terminal. The sum is
    /// maintained incrementally.
    pub fn node_use(&self, id: &NodeId) -> Cow<'_, NodeUsage> {
        self.node_use.get(id).map(|usage| Cow::Borrowed(&**usage)).unwrap_or_default()
    }

    /// Returns the non-terminal allocations of a job, without scanning terminal ones.
    pub fn allocs_by_job_non_terminal<'a>(
        &'a self,
        key: &JobKey,
    ) -> impl Iterator<Item = &'a Arc<Allocation>> + use<'a> {
        self.live_of_job.get(key).filter_map(|id| self.allocs.get(id))
    }

    /// Returns a deployment by ID.
    pub fn deployment(&self, id: &DeploymentId) -> Option<&Arc<Deployment>> {
        self.deployments.get(id)
    }

    /// Returns all deployments.
    pub fn deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployments.values()
    }

    /// Returns the deployments whose ID starts with `prefix`.
    pub fn deployments_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Deployment>> + 'a {
        self.deployments
            .range(DeploymentId::from(prefix)..)
            .take_while(move |(id, _)| id.as_str().starts_with(prefix))
            .map(|(_, deployment)| deployment)
    }

    /// Returns the deployments of a job, including those of earlier jobs with the same ID.
    pub fn deployments_by_job<'a>(
        &'a self,
        key: &JobKey,
    ) -> impl Iterator<Item = &'a Arc<Deployment>> + use<'a> {
        self.deployments_of_job.get(key).filter_map(|id| self.deployments.get(id))
    }

    /// Returns a job's most recent deployment.
    pub fn latest_deployment(&self, key: &JobKey) -> Option<&Arc<Deployment>> {
        self.deployments_by_job(key)
            .max_by(|a, b| (a.create_index, &a.id).cmp(&(b.create_index, &b.id)))
    }

    /// Returns a node by ID.
    pub fn node(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id)
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the nodes whose ID starts with `prefix`.
    pub fn nodes_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Node>> + 'a {
        self.nodes
            .range(NodeId::from(prefix)..)
            .take_while(move |(id, _)| id.as_str().starts_with(prefix))
            .map(|(_, node)| node)
    }

    /// Returns the scaling policy with this ID.
    pub fn scaling_policy(&self, id: &str) -> Option<ScalingPolicy> {
        stead_sys::json::from_ref(&self.row(RowTable::ScalingPolicies, id)?.value).ok()
    }

    /// Returns a row of a plain JSON table.
    pub fn row(&self, table: RowTable, key: &str) -> Option<&Arc<Row>> {
        self.plain(table).get(key)
    }

    /// Returns the rows of a plain JSON table, sorted by key.
    pub fn rows(&self, table: RowTable) -> impl Iterator<Item = (&Arc<str>, &Arc<Row>)> {
        self.plain(table).iter()
    }

    /// Returns the number of rows per table.
    pub fn counts(&self) -> HashMap<Table, usize> {
        let mut counts = HashMap::from([
            (Table::Nodes, self.nodes.len()),
            (Table::Jobs, self.jobs.len()),
            (Table::JobVersions, self.versions.len()),
            (Table::JobSubmissions, self.submissions.len()),
            (Table::JobSummaries, self.summaries.len()),
            (Table::Evals, self.evals.len()),
            (Table::Allocs, self.allocs.len()),
            (Table::Deployments, self.deployments.len()),
            (Table::RootKeys, self.root_keys.len()),
            (Table::Variables, self.variables.len()),
        ]);
        let plain = Table::ALL
            .into_iter()
            .filter_map(|table| Some((table, self.plain(table.rows()?).len())));
        counts.extend(plain.filter(|(_, count)| *count > 0));
        counts
    }
}
