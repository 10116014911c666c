//! The context of one command being applied: the state, the log index and the changes so far.

use std::sync::Arc;

use stead_model::acl::{AclPolicy, AclRole, AclToken};
use stead_model::hash::HashSet;
use stead_model::job::{JobSubmission, JobSummary};
use stead_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Index, Job, JobKey, KeyId,
    Node, NodeId, RootKey, SealedVariable, ServiceRegistration, Timestamp, VariableKey,
};

use crate::command::RowTable;
use crate::event::{Change, Object};
use crate::key::{RowKey, VersionKey};
use crate::restore::RestoreChunk;
use crate::row::Row;
use crate::tables::{State, version_key};

/// Mutates the state. Every `put_*` method sets the row's modify index, and every change is
/// recorded.
pub(super) struct Transaction<'a> {
    pub(super) state: &'a mut State,
    pub(super) index: Index,
    pub(super) time: Timestamp,
    /// Whether a restore replaced the whole state.
    pub(super) is_replaced: bool,
    changes: Vec<Change>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(state: &'a mut State, index: Index, time: Timestamp) -> Self {
        Self { state, index, time, is_replaced: false, changes: Vec::new() }
    }

    /// Returns the final change of each row.
    pub(super) fn into_changes(self) -> Vec<Change> {
        if self.changes.len() < 2 {
            return self.changes;
        }
        let mut seen = HashSet::default();
        seen.reserve(self.changes.len());
        let mut changes: Vec<Change> = self
            .changes
            .into_iter()
            .rev()
            .filter(|change| seen.insert(change.row.clone()))
            .collect();
        changes.reverse();
        changes
    }

    fn record_change(&mut self, row: RowKey, object: Object) {
        self.state.touch(row.table());
        self.changes.push(Change { row, object, is_removed: false });
    }

    fn record_removal(&mut self, row: RowKey, object: Object) {
        self.state.touch(row.table());
        self.changes.push(Change { row, object, is_removed: true });
    }

    /// Stores `job` as the current version.
    pub(super) fn put_job(&mut self, mut job: Job) -> Arc<Job> {
        job.modify_index = self.index;
        let key = job.key();
        let previous = self.state.job(&key).map(|old| version_key(old));
        let job = self.state.insert_job(job);
        if let Some(previous) = previous.filter(|previous| *previous != version_key(&job)) {
            // The previous version was stored in the job's row and now needs a row of its own.
            self.record_change(RowKey::Version(previous), Object::None);
        }
        self.record_change(RowKey::Job(key), Object::Job(Arc::clone(&job)));
        job
    }

    /// Updates a version that is not the current one.
    pub(super) fn put_version(&mut self, mut job: Job) {
        job.modify_index = self.index;
        let key = version_key(&job);
        self.state.insert_version(Arc::new(job));
        self.record_change(RowKey::Version(key), Object::None);
    }

    pub(super) fn remove_version(&mut self, key: VersionKey) {
        self.state.versions.remove(&key);
        self.record_removal(RowKey::Version(key), Object::None);
    }

    /// Removes the job's row. Its versions are pruned separately.
    pub(super) fn remove_job(&mut self, key: &JobKey) -> Option<Arc<Job>> {
        let job = self.state.remove_job(key)?;
        self.record_removal(RowKey::Job(key.clone()), Object::Job(Arc::clone(&job)));
        // If the current version is retained, it now needs a row of its own.
        self.record_change(RowKey::Version(version_key(&job)), Object::None);
        Some(job)
    }

    pub(super) fn put_submission(&mut self, key: &JobKey, submission: JobSubmission) {
        let version = submission.version;
        let id = (key.clone(), version);
        self.state.submissions.insert(id, Arc::new(submission));
        self.record_change(RowKey::Submission(key.clone(), version), Object::None);
    }

    pub(super) fn remove_submission(&mut self, key: &JobKey, version: u64) {
        if self.state.submissions.remove(&(key.clone(), version)).is_some() {
            self.record_removal(RowKey::Submission(key.clone(), version), Object::None);
        }
    }

    pub(super) fn put_summary(&mut self, key: &JobKey, mut summary: JobSummary) {
        summary.modify_index = self.index;
        self.state.summaries.insert(key.clone(), Arc::new(summary));
        self.record_change(RowKey::Summary(key.clone()), Object::None);
    }

    pub(super) fn remove_summary(&mut self, key: &JobKey) {
        if self.state.summaries.remove(key).is_some() {
            self.record_removal(RowKey::Summary(key.clone()), Object::None);
        }
    }

    pub(super) fn put_eval(&mut self, mut eval: Evaluation) {
        eval.modify_index = self.index;
        let eval = self.state.insert_eval(eval);
        self.record_change(RowKey::Eval(eval.id.clone()), Object::Eval(eval));
    }

    pub(super) fn remove_eval(&mut self, id: &EvalId) -> Option<Arc<Evaluation>> {
        let eval = self.state.remove_eval(id)?;
        self.record_removal(RowKey::Eval(id.clone()), Object::Eval(Arc::clone(&eval)));
        Some(eval)
    }

    /// Stores an allocation. A terminal allocation's services leave the registry in the same
    /// command.
    pub(super) fn put_alloc(&mut self, mut alloc: Allocation) {
        alloc.modify_index = self.index;
        if alloc.is_terminal() {
            alloc.services.clear();
            alloc.service_details.clear();
        }
        let before = self.state.alloc(&alloc.id).cloned();
        let alloc = self.state.insert_alloc(alloc);
        self.record_service_changes(before.as_deref(), Some(&alloc));
        self.record_change(RowKey::Alloc(alloc.id.clone()), Object::Alloc(alloc));
    }

    pub(super) fn remove_alloc(&mut self, id: &AllocId) -> Option<Arc<Allocation>> {
        let alloc = self.state.remove_alloc(id)?;
        self.record_service_changes(Some(&alloc), None);
        self.record_removal(RowKey::Alloc(id.clone()), Object::Alloc(Arc::clone(&alloc)));
        Some(alloc)
    }

    /// Records the changes to an allocation's service registrations.
    fn record_service_changes(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        let listed = |alloc: Option<&Allocation>| -> Vec<ServiceRegistration> {
            alloc.into_iter().flat_map(Allocation::service_registrations).collect()
        };
        let (before, after) = (listed(before), listed(after));
        let row = |service: &ServiceRegistration| RowKey::Service(service.id.as_str().into());
        for removed in before.iter().filter(|old| after.iter().all(|new| new.id != old.id)) {
            self.record_removal(row(removed), Object::Service(Arc::new(removed.clone())));
        }
        for changed in after.into_iter().filter(|new| !before.contains(new)) {
            self.record_change(row(&changed), Object::Service(Arc::new(changed)));
        }
    }

    pub(super) fn put_deployment(&mut self, mut deployment: Deployment) {
        deployment.modify_index = self.index;
        let deployment = self.state.insert_deployment(deployment);
        self.record_change(
            RowKey::Deployment(deployment.id.clone()),
            Object::Deployment(deployment),
        );
    }

    pub(super) fn remove_deployment(&mut self, id: &DeploymentId) -> Option<Arc<Deployment>> {
        let deployment = self.state.remove_deployment(id)?;
        let object = Object::Deployment(Arc::clone(&deployment));
        self.record_removal(RowKey::Deployment(id.clone()), object);
        Some(deployment)
    }

    pub(super) fn put_node(&mut self, mut node: Node) {
        node.modify_index = self.index;
        let node = self.state.insert_node(node);
        let id = node.id.clone();
        self.record_change(RowKey::Node(id.clone()), Object::Node(node));
        super::host_volume::follow_node(self, &id);
    }

    pub(super) fn remove_node(&mut self, id: &NodeId) -> Option<Arc<Node>> {
        let node = self.state.remove_node(id)?;
        self.record_removal(RowKey::Node(id.clone()), Object::Node(Arc::clone(&node)));
        super::host_volume::follow_removal(self, &node);
        Some(node)
    }

    pub(super) fn put_row(&mut self, table: RowTable, key: Arc<str>, row: Row) {
        let row = self.state.insert_row(table, Arc::clone(&key), row);
        self.record_change(RowKey::Row(table, key), Object::Row(row));
    }

    pub(super) fn remove_row(&mut self, table: RowTable, key: &Arc<str>) -> Option<Arc<Row>> {
        let row = self.state.plain_mut(table).remove(key)?;
        let object = Object::Row(Arc::clone(&row));
        self.record_removal(RowKey::Row(table, Arc::clone(key)), object);
        Some(row)
    }

    pub(super) fn put_root_key(&mut self, mut key: RootKey) {
        key.modify_index = self.index;
        let id = key.id.clone();
        self.state.insert_root_key(key);
        self.record_change(RowKey::RootKey(id), Object::None);
    }

    pub(super) fn remove_root_key(&mut self, id: &KeyId) {
        if self.state.root_keys.remove(id).is_some() {
            self.record_removal(RowKey::RootKey(id.clone()), Object::None);
        }
    }

    pub(super) fn put_variable(&mut self, mut variable: SealedVariable) -> Arc<SealedVariable> {
        variable.metadata.modify_index = self.index;
        let variable = self.state.insert_variable(variable);
        let row = RowKey::Variable(variable.metadata.key.clone());
        self.record_change(row, Object::Variable(Arc::clone(&variable)));
        variable
    }

    /// Updates a variable without raising any index or emitting an event, so blocking queries do
    /// not return.
    pub(super) fn put_variable_silently(
        &mut self,
        variable: SealedVariable,
    ) -> Arc<SealedVariable> {
        let variable = self.state.insert_variable(variable);
        let row = RowKey::Variable(variable.metadata.key.clone());
        self.changes.push(Change { row, object: Object::None, is_removed: false });
        variable
    }

    pub(super) fn remove_variable(&mut self, key: &VariableKey) {
        if let Some(variable) = self.state.variables.remove(key) {
            self.state.variable_bytes -= variable.sealed.data.len();
            self.record_removal(RowKey::Variable(key.clone()), Object::Variable(variable));
        }
    }

    pub(super) fn put_acl_policy(&mut self, policy: AclPolicy) {
        let policy = self.state.acl.put_policy(AclPolicy { modify_index: self.index, ..policy });
        self.record_change(
            RowKey::AclPolicy(policy.name.as_str().into()),
            Object::AclPolicy(policy),
        );
    }

    pub(super) fn remove_acl_policy(&mut self, name: &str) {
        if let Some(policy) = self.state.acl.policies.remove(name) {
            self.record_removal(RowKey::AclPolicy(name.into()), Object::AclPolicy(policy));
        }
    }

    pub(super) fn put_acl_role(&mut self, role: AclRole) {
        let role = self.state.acl.put_role(AclRole { modify_index: self.index, ..role });
        self.record_change(RowKey::AclRole(role.id.as_str().into()), Object::AclRole(role));
    }

    pub(super) fn remove_acl_role(&mut self, id: &str) {
        if let Some(role) = self.state.acl.roles.remove(id) {
            self.record_removal(RowKey::AclRole(id.into()), Object::AclRole(role));
        }
    }

    pub(super) fn put_acl_token(&mut self, token: AclToken) {
        let token = self.state.acl.put_token(AclToken { modify_index: self.index, ..token });
        self.record_change(
            RowKey::AclToken(token.accessor_id.as_str().into()),
            Object::AclToken(token),
        );
    }

    pub(super) fn remove_acl_token(&mut self, accessor: &str) {
        if let Some(token) = self.state.acl.remove_token(accessor) {
            self.record_removal(RowKey::AclToken(accessor.into()), Object::AclToken(token));
        }
    }

    /// Records the ACL bootstrap at the current index.
    pub(super) fn set_acl_bootstrap(&mut self) {
        self.state.acl.bootstrap = self.index;
        self.record_change(RowKey::AclBootstrap, Object::None);
    }

    pub(super) fn put_restore_chunk(&mut self, chunk: RestoreChunk) {
        let row = RowKey::Part(chunk.number);
        self.state.restore_chunks.insert(chunk.number, Arc::new(chunk));
        self.record_change(row, Object::None);
    }

    pub(super) fn clear_restore_chunks(&mut self) {
        for number in std::mem::take(&mut self.state.restore_chunks).keys() {
            self.record_removal(RowKey::Part(*number), Object::None);
        }
    }

    pub(super) fn set_cluster_id(&mut self, id: &str) {
        self.state.cluster_id = Some(id.into());
        self.record_change(RowKey::ClusterId, Object::None);
    }
}
