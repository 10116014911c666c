//! The built-in Vault store: KV secrets in variables, which tasks read through granted policies.
//!
//! Every read is authorized against the state that it reads, so a blocking query ends with an error
//! when its grant is revoked. Without ACLs, the job's own templates and `secret` blocks read all
//! secrets, as their submitter can.

mod access;
mod store;

use std::collections::BTreeSet;
use std::time::Duration;

pub use access::{TaskAccess, policies_of_role};
use stead_model::vault::{
    Block, KvSecret, Query, Response, ServerSettings, StoreReply, StoreRequest, is_external,
};
use stead_model::{AllocId, Allocation, Index, Job, NodeId};
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};
pub use store::{Target, variable_key};

use crate::{PutVariable, Server, ServerError, VariableConflict};

/// Maximum time a query blocks.
const MAX_WAIT: Duration = Duration::from_mins(5);
/// Number of attempts of a write that races with other writers.
const MAX_WRITE_ATTEMPTS: usize = 8;

/// The task for which a node queries the store.
#[derive(Debug, Clone, Copy)]
pub struct VaultCaller<'a> {
    /// The authenticated node.
    pub node: &'a NodeId,
    /// Allocation of the task.
    pub alloc: &'a AllocId,
    /// Task name.
    pub task: &'a str,
    /// Whether the query is written in the job, as opposed to a file that the task may have written.
    pub is_from_job: bool,
}

impl Server {
    /// Returns the server's part of the agent's `vault` block.
    pub fn vault_settings(&self) -> &ServerSettings {
        &self.inner.config.vault
    }

    /// Returns whether this server or any node is configured with a Vault server.
    pub fn has_external_vault(&self, state: &State) -> bool {
        self.vault_settings().is_external || state.nodes().any(|node| is_external(node))
    }

    /// Returns the access of the task of `job` with the given group and task name.
    pub fn vault_access(
        &self,
        state: &State,
        job: &Job,
        names: [&str; 2],
        block: &Block,
    ) -> TaskAccess {
        TaskAccess::new(state, job, names, block, &self.vault_settings().default_role)
    }

    /// Serves a blocking query of a task.
    pub async fn serve_vault_request(
        &self,
        caller: VaultCaller<'_>,
        request: &StoreRequest,
    ) -> Result<StoreReply, ServerError> {
        let tables = [Table::AclPolicies, Table::AclRoles].map(Topic::Table);
        let mut topics: Vec<Topic> = tables.into_iter().chain([RECORD_TOPIC]).collect();
        match request {
            StoreRequest::Read { query, after } => {
                topics.push(Topic::Table(Table::Variables));
                let read = |state: &State| match self
                    .caller_access(state, caller)
                    .and_then(|access| authorized(state, access, query))
                {
                    Ok(found) => (result_index(state, query, &found.0), Ok(found)),
                    Err(error) => (Index::MAX, Err(error)),
                };
                let (state, index, found) =
                    self.watch().block(&topics, *after, MAX_WAIT, read).await;
                let (target, access) = found?;
                Ok(StoreReply::Read(index, self.respond(&state, query, &target, access.as_ref())?))
            }
            StoreRequest::Policies { known } => {
                let read = |state: &State| {
                    let names = self.caller_access(state, caller).map(|access| {
                        access.as_ref().map_or_else(BTreeSet::new, TaskAccess::policy_names)
                    });
                    let is_known = names.as_ref().is_ok_and(|names| Some(names) == known.as_ref());
                    (if is_known { 1 } else { 2 }, names)
                };
                self.watch().block(&topics, 1, MAX_WAIT, read).await.2.map(StoreReply::Policies)
            }
        }
    }

    /// Returns the caller's access, or `None` if it is unrestricted.
    fn caller_access(
        &self,
        state: &State,
        caller: VaultCaller<'_>,
    ) -> Result<Option<TaskAccess>, ServerError> {
        self.access_in(state, state.alloc(caller.alloc).map(|alloc| &**alloc), caller)
    }

    /// Answers `query` for a task of an allocation that was only planned.
    pub fn planned_vault_read(
        &self,
        alloc: &Allocation,
        task: &str,
        query: &Query,
        is_from_job: bool,
    ) -> Result<Response, ServerError> {
        let state = self.state();
        let caller = VaultCaller { node: &alloc.node_id, alloc: &alloc.id, task, is_from_job };
        let (target, access) =
            authorized(&state, self.access_in(&state, Some(alloc), caller)?, query)?;
        self.respond(&state, query, &target, access.as_ref())
    }

    fn access_in(
        &self,
        state: &State,
        alloc: Option<&Allocation>,
        caller: VaultCaller<'_>,
    ) -> Result<Option<TaskAccess>, ServerError> {
        let VaultCaller { node, alloc: id, task: name, is_from_job } = caller;
        let alloc = alloc.filter(|alloc| alloc.node_id == *node);
        let found = alloc
            .and_then(|alloc| Some((alloc, alloc.job.as_deref()?, alloc.group()?.task(name)?)));
        let Some((alloc, job, task)) = found else {
            let (alloc, node) = (id.short(), node.short());
            let text = format!("task `{name}` of alloc {alloc} is not on node {node}");
            return Err(ServerError::Denied(text));
        };
        let Some(block) = Block::of(task) else {
            let text = format!("task `{name}` has no `vault` block; hint: add `vault {{}}`");
            return Err(ServerError::Denied(text));
        };
        if self.has_acl() {
            return Ok(Some(self.vault_access(state, job, [&alloc.task_group, name], &block)));
        }
        if is_from_job {
            return Ok(None);
        }
        Err(ServerError::Denied(
            "without ACLs, a template with a `source` cannot read secrets, because the task can \
             rewrite it; hint: embed it with `data = file(\"…\")`, or enable ACLs"
                .to_owned(),
        ))
    }

    fn respond(
        &self,
        state: &State,
        query: &Query,
        target: &Target,
        access: Option<&TaskAccess>,
    ) -> Result<Response, ServerError> {
        let Query::Read { parameters, .. } = query else {
            return Ok(Response::List(target.names(state, access)));
        };
        let Some(sealed) = state.variable(&variable_key(&target.location.path)) else {
            return Ok(Response::Secret(None));
        };
        let secret = KvSecret::from_items(self.open_variable(state, sealed)?.items);
        let requested = parameters.get("version").filter(|_| target.mount.version == 2);
        if requested.is_some_and(|it| it != "0" && *it != secret.version.to_string()) {
            return Err(ServerError::Invalid(format!(
                "{query}: the built-in store has only the current version, {}; hint: remove \
                 `?version=` from the path, or keep the secret in Vault with `vault.paths`",
                secret.version
            )));
        }
        let shaped = secret.into_response(target.location.view, &sealed.metadata);
        Ok(Response::Secret(Some(Box::new(shaped))))
    }

    /// Writes the secret `<mount>/<path>`, and returns the index and the version. Writing the same
    /// content again changes nothing, so it restarts no task.
    pub async fn put_vault_secret(
        &self,
        path: &str,
        written: &KvSecret,
    ) -> Result<(Index, u64), ServerError> {
        let key = variable_key(path);
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let current = self.variable(&key.namespace, &key.path)?;
            let index = current.as_ref().map_or(0, |current| current.metadata.modify_index);
            let current = current.map(|current| KvSecret::from_items(current.items));
            let mut secret = written.clone();
            if let Some(current) = &current {
                secret.custom_metadata =
                    secret.custom_metadata.or_else(|| current.custom_metadata.clone());
                if secret.version == 0 {
                    let step = u64::from(secret.data != current.data);
                    secret.version = current.version.saturating_add(step);
                }
            }
            secret.version = secret.version.max(1);
            if current.as_ref() == Some(&secret) {
                return Ok((index, secret.version));
            }
            let items = secret.to_items().map_err(ServerError::Invalid)?;
            let (check_index, lock_id) = (Some(index), String::new());
            let put = PutVariable { key: key.clone(), items, check_index, lock_id };
            match self.put_variable(put).await? {
                Ok(variable) => return Ok((variable.metadata.modify_index, secret.version)),
                Err(VariableConflict::Changed(_)) => {}
                Err(VariableConflict::Locked) => {
                    return Err(ServerError::Locked(format!("variable `{key}` is locked")));
                }
            }
        }
        Err(ServerError::Conflict(format!("secret `{path}` is being written by another caller")))
    }
}

fn authorized(
    state: &State,
    access: Option<TaskAccess>,
    query: &Query,
) -> Result<(Target, Option<TaskAccess>), ServerError> {
    let target = Target::of(state, query)?;
    if let Some(access) = &access {
        target.authorize(state, query, access)?;
    }
    Ok((target, access))
}

/// Returns the index of the last change to the result of `query`.
fn result_index(state: &State, query: &Query, target: &Target) -> Index {
    let variables = state.table_index(Table::Variables);
    let index = if matches!(query, Query::List { .. }) {
        // Policies determine which names are visible.
        let policies = [Table::AclPolicies, Table::AclRoles].map(|table| state.table_index(table));
        policies.into_iter().fold(variables.max(state.records_index()), Index::max)
    } else {
        let found = state.variable(&variable_key(&target.location.path));
        found.map_or(variables, |found| found.metadata.modify_index)
    };
    index.max(target.mount_index).max(1)
}
