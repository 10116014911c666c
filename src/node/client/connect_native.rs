//! Gives Connect-native tasks their access to Consul's API: a socket for each allocation, and a
//! token for each task that stands for its services.
//!
//! The agent serves the sockets. A token is stored on the agent's tmpfs, so it stays valid across a
//! restart of the agent, and it ends with its allocation.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use sha2::{Digest as _, Sha256};
use stead_model::{AllocId, Allocation, connect};
use stead_sys::ids;
use stead_sys::tasks::CancellationToken;
use tokio::sync::{Notify, watch};
use tokio_util::sync::DropGuard;

use crate::ClientEndpoint;
use crate::connect::Member;
use crate::context::ClientContext;
use crate::task::prepare::{PrepareError, TaskSandbox};
use crate::template::paths::ConfinedPath;
use crate::template::sink::{self, FilePermissions};
use crate::workload::socket::{self, TaskSocket};

/// Place of the socket in the directory that the tasks share, as in Nomad.
pub(crate) const SOCKET_DIR: &str = "tmp";
pub(crate) const SOCKET_NAME: &str = "consul_http.sock";
const TOKEN_FILE: &str = "connect_token";

/// The allocations in which a native task has started.
pub type NativeAllocs = BTreeMap<AllocId, NativeAlloc>;

/// An allocation with native tasks.
#[derive(Debug)]
pub struct NativeAlloc {
    member: Member,
    /// The tasks' names by the digest of their token, so that a lookup's time reveals no token.
    tasks: BTreeMap<[u8; 32], String>,
    _socket: DropGuard,
}

/// The task that a token belongs to.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NativeTask {
    /// Its allocation.
    pub alloc: AllocId,
    /// Namespace of its job.
    pub namespace: String,
    /// The interpolated names of its native services.
    pub services: Vec<String>,
}

/// The exchange between the runners and the agent.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    allocs: watch::Sender<NativeAllocs>,
    /// The sockets that the agent does not serve yet. Never held across an await.
    sockets: Mutex<Vec<TaskSocket>>,
    opened: Notify,
}

impl Registry {
    pub(crate) fn remove(&self, alloc: &AllocId) {
        self.allocs.send_if_modified(|all| all.remove(alloc).is_some());
    }

    /// Replaces the description of a known allocation after an update in place.
    pub(crate) fn update(&self, alloc: &AllocId, describe: impl FnOnce() -> Option<Member>) {
        self.allocs.send_if_modified(|all| {
            let Some(known) = all.get_mut(alloc) else { return false };
            let Some(member) = describe() else { return false };
            known.member = member;
            true
        });
    }

    fn open(&self, member: Member, stop: CancellationToken) -> std::io::Result<NativeAlloc> {
        let listener = socket::listen_at(&member.shared_dir, SOCKET_DIR, SOCKET_NAME)?;
        let opened = TaskSocket { listener, stop: stop.clone() };
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner).push(opened);
        self.opened.notify_one();
        Ok(NativeAlloc { member, tasks: BTreeMap::new(), _socket: stop.drop_guard() })
    }
}

fn digest(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

/// Opens the allocation's socket unless it is open, and returns the token of `task`.
pub(crate) fn admit(
    client: &ClientContext,
    alloc: &Arc<Allocation>,
    task: &str,
    sandbox: &TaskSandbox,
    stop: &CancellationToken,
) -> Result<String, PrepareError> {
    let base = client.private_dir(&alloc.id).task(task);
    let file = ConfinedPath { base, path: TOKEN_FILE.into() };
    let stored = sink::read(&file).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let token = stored.filter(|token| !token.is_empty()).unwrap_or_else(ids::uuid);
    sink::write(&file, token.as_bytes(), FilePermissions { mode: 0o600, uid: None, gid: None })
        .map_err(|source| PrepareError::Write { path: TOKEN_FILE.into(), source })?;
    let (registry, mut result) = (&client.sidecars.native, Ok(()));
    registry.allocs.send_modify(|all| {
        let open = || {
            let member = Member::new(client, Arc::clone(alloc), sandbox);
            registry.open(member.ok_or(std::io::ErrorKind::NotFound)?, stop.child_token())
        };
        result = all.remove(&alloc.id).map_or_else(open, Ok).map(|mut known| {
            known.tasks.insert(digest(&token), task.to_owned());
            all.insert(alloc.id.clone(), known);
        });
    });
    result.map_err(|source| PrepareError::Write { path: SOCKET_NAME.into(), source })?;
    Ok(token)
}

impl ClientEndpoint {
    /// Subscribes to the allocations with native tasks.
    pub fn native_allocs(&self) -> watch::Receiver<NativeAllocs> {
        self.client.sidecars.native.allocs.subscribe()
    }

    /// Returns the native task that has `token`.
    pub fn native_task(&self, token: &str) -> Option<NativeTask> {
        let (all, digest) = (self.client.sidecars.native.allocs.borrow(), digest(token));
        let (member, task) =
            all.values().find_map(|it| Some((&it.member, it.tasks.get(&digest)?)))?;
        let own =
            connect::native_services(member.alloc.group()?).filter(|it| it.task_name == *task);
        let services = own.map(|service| member.fill(&service.name)).collect();
        let (alloc, namespace) = (member.alloc.id.clone(), member.alloc.namespace.clone());
        Some(NativeTask { alloc, namespace, services })
    }

    /// Waits for sockets on which the caller must serve Consul's API. Cancel-safe.
    pub async fn native_sockets(&self) -> Vec<TaskSocket> {
        let registry = &self.client.sidecars.native;
        registry.opened.notified().await;
        std::mem::take(&mut *registry.sockets.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
