//! Logs tasks and services in to a real Consul with their workload identity.
//!
//! The servers decide whether a workload has such an identity. Its token is stored on the
//! allocation's agent-only tmpfs, so that the next agent reuses it, and is deleted in Consul when
//! the allocation ends.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_consul::config::Login;
use stead_consul::{Client, Secret};
use stead_model::consul::{Request, Response};
use stead_model::{AllocId, Allocation, Index};
use stead_sys::error::ErrorKind;
use tokio::sync::OnceCell;

use super::{Consul, Remote, failed};
use crate::alloc::dir::AllocDir;
use crate::template::paths::ConfinedPath;
use crate::template::sink::{self, FilePermissions};
use crate::upstream::{TaskIdentity, UpstreamError, WatchQuery, WatchResult};

/// Name of a task's identity for Consul.
const TASK_IDENTITY: &str = "consul_default";
/// Followed by the service's name, this is the name under which the servers sign its identity.
const SERVICE_IDENTITY_PREFIX: &str = "consul-service_";
/// Extension of a stored token.
const EXTENSION: &str = "consul-token";
/// Maximum time that the logouts delay the end of an allocation.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(2);

/// An identity of a task or service.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Workload {
    alloc: AllocId,
    /// For a group service, any task of the group.
    task: String,
    identity: String,
}

impl Workload {
    fn task(task: &TaskIdentity) -> Self {
        let identity = TASK_IDENTITY.to_owned();
        Self { alloc: task.alloc.clone(), task: task.task.clone(), identity }
    }

    pub(super) fn service(alloc: &AllocId, task: &str, service: &str) -> Self {
        let identity = format!("{SERVICE_IDENTITY_PREFIX}{service}");
        Self { alloc: alloc.clone(), task: task.to_owned(), identity }
    }
}

/// The token of a workload, or `None` if it has no identity.
type TokenCell = Arc<OnceCell<Option<Secret>>>;

/// The tokens in use. Never held across an await.
#[derive(Debug, Default)]
pub(super) struct Tokens(Mutex<HashMap<Workload, TokenCell>>);

impl Tokens {
    fn lock(&self) -> MutexGuard<'_, HashMap<Workload, TokenCell>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Remote {
    fn private_dir(&self, alloc: &AllocId) -> AllocDir {
        AllocDir::new(&self.state_dir.join("private"), alloc)
    }

    fn token_file(&self, workload: &Workload) -> ConfinedPath {
        let name = format!("{:x}.{EXTENSION}", Sha256::digest(&workload.identity));
        ConfinedPath {
            base: self.private_dir(&workload.alloc).task(&workload.task),
            path: name.into(),
        }
    }

    /// Drops the token of `workload` if `error` says that Consul has deleted it. Returns whether
    /// it did, so that a new login may help.
    pub(super) fn forget_if_expired(
        &self,
        workload: &Workload,
        error: &stead_consul::Error,
    ) -> bool {
        let is_expired = error.is_unknown_token();
        if is_expired {
            let file = self.token_file(workload);
            // A workload without an identity has no file.
            std::fs::remove_file(file.base.join(file.path)).unwrap_or_default();
            self.tokens.lock().remove(workload);
        }
        is_expired
    }
}

impl Consul {
    /// Returns the token of a task that has an identity for Consul. Tries to log in only once.
    pub(crate) async fn task_token(
        &self,
        task: &TaskIdentity,
    ) -> Result<Option<Secret>, UpstreamError> {
        let Some(remote) = &self.remote else { return Ok(None) };
        self.token(remote, &Workload::task(task), &remote.config.task_login).await
    }

    /// Returns the client that registers a service: with its own token, or else the agent's.
    pub(super) async fn service_client(
        &self,
        remote: &Remote,
        service: &Workload,
    ) -> Result<Client, UpstreamError> {
        let token = self.token(remote, service, &remote.config.service_login).await?;
        Ok(token.map_or_else(|| remote.client.clone(), |token| remote.client.with_token(token)))
    }

    pub(super) async fn read_as_task(
        &self,
        remote: &Remote,
        task: &TaskIdentity,
        request: &Request,
        after: Index,
    ) -> Result<(Index, Response), UpstreamError> {
        let own = self.task_token(task).await?;
        let has_own = own.is_some();
        let shares = remote.config.templates_use_agent_token;
        let token = own.or_else(|| shares.then(|| remote.client.token().clone()));
        let client = remote.client.with_token(token.unwrap_or_default());
        client.read(request, after).await.map_err(|error| {
            let mut failure = failed(&error);
            if has_own && remote.forget_if_expired(&Workload::task(task), &error) {
                failure.kind = ErrorKind::Unavailable;
            } else if failure.kind == ErrorKind::Denied && !has_own && !shares {
                failure.reason.push_str(
                    "; hint: the task has no Consul token; configure `consul { task_identity }` on \
                     the servers, or set `client { template { use_client_consul_token = true } }`",
                );
            }
            failure
        })
    }

    async fn token(
        &self,
        remote: &Remote,
        workload: &Workload,
        login: &Login,
    ) -> Result<Option<Secret>, UpstreamError> {
        let cell = Arc::clone(remote.tokens.lock().entry(workload.clone()).or_default());
        cell.get_or_try_init(|| self.log_in(remote, workload, login)).await.cloned()
    }

    async fn log_in(
        &self,
        remote: &Remote,
        workload: &Workload,
        login: &Login,
    ) -> Result<Option<Secret>, UpstreamError> {
        let file = remote.token_file(workload);
        if let Some(stored) = sink::read(&file).ok().and_then(|it| String::from_utf8(it).ok()) {
            return Ok(Some(stored.into()));
        }
        let Workload { alloc, task, identity } = workload.clone();
        let meta = BTreeMap::from([("requested_by".to_owned(), format!("nomad_alloc_{alloc}"))]);
        let by = TaskIdentity { alloc, task, is_from_job: true };
        let query = WatchQuery::Identity { by, name: identity };
        let jwt = match self.upstream.learn(&self.node, query, 0).await {
            Ok((_, WatchResult::Identity(jwt))) => jwt,
            Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let token = match remote.client.login(&login.auth_method, &jwt, &meta).await {
            Ok(token) => token,
            Err(error) if error.is_acl_disabled() => return Ok(None),
            Err(error) => {
                let UpstreamError { kind, reason } = failed(&error);
                let method = &login.auth_method;
                let reason = format!("failed to log in with the auth method `{method}`: {reason}");
                return Err(UpstreamError { kind, reason });
            }
        };
        let permissions = FilePermissions { mode: 0o600, uid: None, gid: None };
        if let Err(error) = sink::write(&file, token.expose().as_bytes(), permissions) {
            tracing::debug!(%error, alloc = %workload.alloc, "consul: failed to store a token");
        }
        Ok(Some(token))
    }

    /// Deletes the tokens of an allocation whose tasks have stopped. A token that cannot be deleted
    /// now stays in Consul.
    pub(crate) async fn log_out(&self, alloc: &Allocation) {
        let Some(remote) = &self.remote else { return };
        // Consul's agent needs a service's token until the service is deregistered.
        self.services_synced().await;
        remote.tokens.lock().retain(|workload, _| workload.alloc != alloc.id);
        let private = remote.private_dir(&alloc.id);
        let tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
        let dirs = tasks.filter_map(|task| std::fs::read_dir(private.task(&task.name)).ok());
        let files = dirs.flatten().flatten().map(|entry| entry.path());
        let files = files.filter(|path| path.extension().is_some_and(|it| it == EXTENSION));
        let tokens: Vec<String> =
            files.filter_map(|path| std::fs::read_to_string(path).ok()).collect();
        let logouts = async {
            for token in tokens {
                if let Err(error) = remote.client.with_token(token.into()).logout().await {
                    tracing::warn!(%error, alloc = %alloc.id, "consul: failed to delete a token");
                }
            }
        };
        tokio::time::timeout(LOGOUT_TIMEOUT, logouts).await.unwrap_or_default();
    }
}
