//! Vault for the tasks of this node: the servers' built-in store, a Vault server, or both.
//!
//! ```text
//!  templates, `secret` blocks ──read──▶ Vault ──▶ servers (built-in store)
//!                                         └────▶ Session ──▶ Vault server
//!  workload::vault ──login, renew, revoke──────────┘
//! ```
//!
//! - `session` holds the token and the secrets of one task, and `state` and `lease` decide when
//!   they are renewed or read again.
//! - `task` reports problems as task events.
//! - `monitor` follows the state of the Vault server for the node's attributes and events.

mod lease;
mod monitor;
pub(crate) mod session;
mod state;
pub(crate) mod task;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

pub(crate) use monitor::{attributes, spawn};
use stead_model::vault::{
    Block, PATHS_ATTRIBUTE, Query, Response, ServerPaths, StoreReply, StoreRequest,
};
use stead_model::{AllocId, Index, NodeId};
use stead_sys::error::{self, ErrorKind};
use stead_vault::{Client, NodeSettings};
use tokio::sync::Notify;

use self::session::Session;
use self::task::TaskVault;
use crate::config::ClientConfig;
use crate::template::paths::ConfinedPath;
use crate::upstream::{TaskIdentity, Upstream, UpstreamError};

/// Allocation and name of a task.
type TaskKey = (AllocId, String);

/// The Vault server of a node.
#[derive(Debug)]
pub(crate) struct Remote {
    pub client: Client,
    pub settings: NodeSettings,
    pub paths: ServerPaths,
    /// Notified when a request finds the server unavailable.
    pub failed: Notify,
}

/// Reads secrets for the tasks of this node.
#[derive(Debug)]
pub(crate) struct Vault {
    upstream: Arc<dyn Upstream>,
    node: NodeId,
    remote: Option<Arc<Remote>>,
    /// The tasks that have a `vault` block. Never held across an await.
    tasks: Mutex<BTreeMap<TaskKey, Weak<TaskVault>>>,
}

impl Vault {
    pub(crate) fn new(config: &ClientConfig, upstream: &Arc<dyn Upstream>, node: &NodeId) -> Self {
        let remote = config.vault.clone().map(|settings| {
            let client = Client::new(settings.connection.clone());
            let paths = ServerPaths::new(config.meta.get(PATHS_ATTRIBUTE));
            Arc::new(Remote { client, settings, paths, failed: Notify::new() })
        });
        Self { upstream: Arc::clone(upstream), node: node.clone(), remote, tasks: Mutex::default() }
    }

    /// Registers a task until the result is dropped. `file` stores its session across restarts of
    /// the agent.
    pub(crate) fn register(
        &self,
        alloc: &AllocId,
        task: &str,
        block: Block,
        file: ConfinedPath,
    ) -> Arc<TaskVault> {
        let session = self.remote.clone().map(|remote| Session::open(remote, &block, file));
        let registered = Arc::new(TaskVault::new(block, session));
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|_, task| task.strong_count() > 0);
        tasks.insert((alloc.clone(), task.to_owned()), Arc::downgrade(&registered));
        registered
    }

    /// Returns the result of `query` with its index, once that differs from `after`. The built-in
    /// store also returns an unchanged result after several minutes.
    ///
    /// A dynamic secret is created once per task, and its lease is renewed while the task lives.
    /// An error of the kind `Unavailable` or `Busy` is temporary.
    pub(crate) async fn read(
        &self,
        task: &TaskIdentity,
        query: &Query,
        after: Index,
    ) -> Result<(Index, Response), UpstreamError> {
        let key = (task.alloc.clone(), task.task.clone());
        let found = self.tasks.lock().unwrap_or_else(PoisonError::into_inner).get(&key).cloned();
        let Some(registered) = found.and_then(|found| found.upgrade()) else {
            let reason =
                format!("task `{}` has no `vault` block; hint: add `vault {{}}`", task.task);
            return Err(UpstreamError { kind: ErrorKind::Denied, reason });
        };
        let session = registered.session.as_ref().filter(|it| it.paths().contains(query.path()));
        let result = if let Some(session) = session {
            registered.needs_token.send_replace(true);
            let result = session.read(query, after).await;
            registered.note_availability(result.as_ref().err());
            result.map_err(|error| upstream_error(&error))
        } else {
            let request = StoreRequest::Read { query: query.clone(), after };
            match self.call(task, request).await {
                Ok(StoreReply::Read(index, response)) => Ok((index, response)),
                Ok(StoreReply::Policies(_)) => {
                    let reason = "the servers returned a result of the wrong type".to_owned();
                    Err(UpstreamError { kind: ErrorKind::Internal, reason })
                }
                Err(error) => Err(error),
            }
        };
        // The caller reports the failure of a first read.
        if after > 0 || result.is_ok() {
            registered.note_refresh(query, result.as_ref().err());
        }
        result
    }

    /// Queries the built-in store.
    pub(crate) async fn call(
        &self,
        task: &TaskIdentity,
        request: StoreRequest,
    ) -> Result<StoreReply, UpstreamError> {
        self.upstream.vault_call(&self.node, task.clone(), request).await
    }
}

pub(crate) fn upstream_error(error: &stead_vault::Error) -> UpstreamError {
    UpstreamError { kind: error.kind(), reason: error::chain(error) }
}
