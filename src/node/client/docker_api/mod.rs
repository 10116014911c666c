//! Gives tasks that mount Docker's socket a read-only Docker Engine API over the node's tasks.
//!
//! ```text
//! prepare ──mount──▶ socket in the task's private directory ──▶ run ──▶ stead_docker::serve
//!                      ▲                                                  │
//! agent start ──recover┘ binds it again, remounts it in the container     └──▶ backend
//! ```
//!
//! Each task has its own socket, which identifies the caller. It is served until the allocation
//! ends. A task needs its project's grant, or a node with `client.docker_api`.

mod backend;
mod describe;
mod project;
mod status;
pub(crate) mod usage;

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use serde_json::{Map, Value};
use stead_driver::{DriverError, Mount, TaskContext};
use stead_model::{AllocId, Allocation, Task, docker_socket, glob, grant};
use stead_sys::tasks::{TaskSet, blocking};
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};

use self::backend::{NodeBackend, Scope};
pub(crate) use self::describe::command_line;
pub(crate) use self::project::store_labels;
use crate::alloc::handle::AllocHandle;
use crate::config::DockerApiConfig;
use crate::context::ClientContext;
use crate::logs::LogWatcher;
use crate::run::AllocHandles;
use crate::task::prepare::TaskRef;

/// File name in the task's private directory.
const SOCKET_NAME: &str = "docker.sock";
/// Capacity of the queue of new sockets. Exceeds the number of tasks on a node.
const SOCKET_QUEUE_LEN: usize = 4096;

/// The sockets of this node.
#[derive(Debug)]
pub(crate) struct DockerApi {
    config: DockerApiConfig,
    /// Paths of the sockets that are being served. Never held across an await.
    bound: Mutex<BTreeSet<PathBuf>>,
    sender: mpsc::Sender<Socket>,
    /// Taken by [`spawn`].
    receiver: Mutex<Option<mpsc::Receiver<Socket>>>,
}

#[derive(Debug)]
struct Socket {
    listener: UnixListener,
    path: PathBuf,
    alloc: AllocId,
    scope: Scope,
}

impl DockerApi {
    pub(crate) fn new(config: DockerApiConfig) -> Self {
        let (sender, receiver) = mpsc::channel(SOCKET_QUEUE_LEN);
        Self { config, bound: Mutex::default(), sender, receiver: Mutex::new(Some(receiver)) }
    }

    /// Serves a task's socket at `path`, unless this agent already does.
    fn listen(&self, alloc: &Allocation, task: &Task, path: &Path) -> io::Result<()> {
        let mut bound = self.bound.lock().unwrap_or_else(PoisonError::into_inner);
        if bound.contains(path) && is_socket(path) {
            return Ok(());
        }
        // A stale socket that cannot be removed makes the next step fail.
        fs::remove_file(path).unwrap_or_default();
        let listener = stead_sys::fs::listen_in(File::open(path.with_file_name(""))?, SOCKET_NAME)?;
        listener.set_nonblocking(true)?;
        // The task may run as any user. Only root can enter the directory on the host.
        fs::set_permissions(path, Permissions::from_mode(0o666))?;
        let patterns = &self.config.node_wide_namespaces;
        let is_node_wide = patterns.iter().any(|pattern| glob::matches(pattern, &alloc.namespace));
        let socket = Socket {
            listener: UnixListener::from_std(listener)?,
            path: path.to_owned(),
            alloc: alloc.id.clone(),
            scope: Scope {
                namespace: (!is_node_wide).then(|| alloc.namespace.clone()),
                values_of: (!grant::has(task, grant::SOCKET)).then(|| alloc.job_key()),
            },
        };
        self.sender.try_send(socket).map_err(|_| io::Error::other("the agent is stopping"))?;
        bound.insert(path.to_owned());
        Ok(())
    }
}

fn is_socket(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.file_type().is_socket())
}

fn is_served(client: &ClientContext, task: &Task) -> bool {
    let node = client.node.borrow();
    // The servers of 0.1.0 stored a grant for any submitter.
    docker_socket::is_served_by(&node)
        || (client.safe_defaults && docker_socket::is_served_to(task, &node))
}

/// Returns whether `source` is the path of Docker's socket, and the task does not get the host's.
fn is_replaced(client: &ClientContext, task: &Task, source: &Path) -> bool {
    docker_socket::is_socket_path(source)
        && (docker_socket::is_read_only(task) || (is_served(client, task) && !is_socket(source)))
}

/// Removes the mounts that this API replaces from a task's interpolated `config`, and returns their
/// targets for [`mount`].
pub(crate) fn take_mounts(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    config: &mut Map<String, Value>,
) -> Vec<PathBuf> {
    if !task_ref.task.is_container() {
        return Vec::new();
    }
    docker_socket::take_mounts(config, |source| {
        is_replaced(client, task_ref.task, Path::new(source))
    })
}

/// Mounts the task's socket at `targets` and in place of host volumes with the path of Docker's
/// socket.
pub(crate) fn mount(
    client: &ClientContext,
    TaskRef { alloc, task, .. }: TaskRef<'_>,
    targets: Vec<PathBuf>,
    context: &mut TaskContext,
) -> Result<(), DriverError> {
    let volumes = context.mounts.extract_if(.., |mount| is_replaced(client, task, &mount.source));
    let targets: BTreeSet<PathBuf> = volumes.map(|mount| mount.target).chain(targets).collect();
    if targets.is_empty() {
        return Ok(());
    }
    if !is_served(client, task) {
        let reason = "the node does not serve Docker's socket to this task; hint: submit the project \
                      as root or an Admin, or set `client { docker_api { enabled = true } }`";
        return Err(DriverError::Start { task: context.task.clone(), reason: reason.to_owned() });
    }
    let path = context.dirs.private.join(SOCKET_NAME);
    client.docker_api.listen(alloc, task, &path).map_err(|error| DriverError::Start {
        task: context.task.clone(),
        reason: format!("failed to create the Docker API socket: {error}"),
    })?;
    let bind =
        |target| Mount { source: path.clone(), target, read_only: true, follows_host: false };
    context.mounts.extend(targets.into_iter().map(bind));
    Ok(())
}

/// Starts serving. Call it after the allocations are recovered.
pub(crate) fn spawn(
    client: &Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    tasks: &TaskSet,
) {
    let api = &client.docker_api;
    let sockets = api.receiver.lock().unwrap_or_else(PoisonError::into_inner).take();
    let Some(sockets) = sockets else { return };
    let (run, stop) = (run(Arc::clone(client), allocs, sockets, tasks.clone()), tasks.stop_token());
    tasks.spawn(
        "docker api",
        async move { stop.run_until_cancelled(run).await.unwrap_or_default() },
    );
}

async fn run(
    client: Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    mut sockets: mpsc::Receiver<Socket>,
    tasks: TaskSet,
) {
    let (context, recovered) = (Arc::clone(&client), allocs.borrow().clone());
    let may_have_socket = |runner: &AllocHandle| {
        let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
        alloc.group().is_some_and(|group| group.tasks.iter().any(|task| is_served(&client, task)))
    };
    let is_needed = recovered.values().any(may_have_socket);
    let recovery = move || {
        recover(&context, &recovered);
        Ok(())
    };
    if is_needed && let Err(error) = blocking(recovery).await {
        tracing::warn!(%error, "failed to restore the Docker API sockets");
    }
    // A node without a socket needs no watcher.
    let mut next = sockets.recv().await;
    let watcher = Arc::new(LogWatcher::new());
    let accept = async {
        while let Some(Socket { listener, path, alloc, scope }) = next.take() {
            let (client, allocs, stop) = (Arc::clone(&client), allocs.clone(), tasks.stop_token());
            let backend = NodeBackend::new(&client, allocs.clone(), scope, &watcher);
            tasks.spawn("docker socket", async move {
                let end = stop.run_until_cancelled(ended(allocs, &alloc)).map(drop);
                stead_docker::serve(listener, Arc::new(backend), end).await;
                client
                    .docker_api
                    .bound
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .remove(&path);
            });
            next = sockets.recv().await;
        }
    };
    tokio::join!(accept, watcher.run());
}

/// Completes when the allocation has released its resources. A recovered task can be prepared before
/// its allocation is listed.
async fn ended(mut allocs: watch::Receiver<AllocHandles>, id: &AllocId) {
    drop(allocs.wait_for(|allocs| allocs.contains_key(id)).await);
    let snapshot = allocs.borrow().get(id).map(|runner| runner.snapshot.clone());
    if let Some(mut snapshot) = snapshot {
        // An error means that its runner has exited.
        drop(snapshot.wait_for(|snapshot| snapshot.ended || snapshot.gone).await);
    }
}

/// Replaces the sockets of the tasks that a previous agent started. Blocks.
fn recover(client: &ClientContext, allocs: &AllocHandles) {
    let api = &client.docker_api;
    for runner in allocs.values() {
        let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
        for (task, runner) in &runner.tasks {
            let path = client.private_dir(&alloc.id).task(task).join(SOCKET_NAME);
            let handle = runner.snapshot.borrow().handle.clone();
            let Some(handle) = handle.filter(|_| is_socket(&path)) else { continue };
            if let Ok(found) = TaskRef::find(&alloc, task)
                && is_served(client, found.task)
                && let Err(error) = api
                    .listen(&alloc, found.task, &path)
                    .and_then(|()| handle.remount_socket(&path))
            {
                tracing::warn!(
                    alloc = %alloc.id, task, %error,
                    "failed to restore the task's Docker API socket; hint: restart the task"
                );
            }
        }
    }
}
