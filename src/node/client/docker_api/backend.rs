//! The node as one socket sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use stead_docker::{Backend, Container, Host, LogLine, LogQuery, Network, Spec, State, Usage};
use stead_driver::TaskHandle;
use stead_model::allocation::TaskPhase;
use stead_model::container::{Hold, keeps_containers};
use stead_model::{Allocation, Index, JobKey, TaskState, Timestamp};
use stead_sys::sort::Order as _;
use tokio::sync::watch;

use super::{describe, project, status, usage};
use crate::alloc::dir::AllocDir;
use crate::alloc::handle::AllocHandle;
use crate::bridge_subnet;
use crate::context::ClientContext;
use crate::logs::{self, LogWatcher};
use crate::run::AllocHandles;
use crate::task::handle::TaskRunnerHandle;

/// A description is valid until the allocation is updated, the task starts or its network is set up.
type Version = (Index, Timestamp, bool);
/// Descriptions by allocation ID and task name.
type Specs = BTreeMap<(String, String), (Version, Arc<Spec>)>;

/// The part of the node that a socket shows.
#[derive(Debug)]
pub(super) struct Scope {
    /// The visible namespace, or `None` for all.
    pub namespace: Option<String>,
    /// The job whose labels have their secret values, or `None` for all.
    pub values_of: Option<JobKey>,
}

pub(super) struct NodeBackend {
    client: Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    scope: Scope,
    watcher: Arc<LogWatcher>,
    /// The descriptions of the previous list.
    specs: Mutex<Specs>,
}

impl NodeBackend {
    pub(super) fn new(
        client: &Arc<ClientContext>,
        allocs: watch::Receiver<AllocHandles>,
        scope: Scope,
        watcher: &Arc<LogWatcher>,
    ) -> Self {
        let (client, watcher) = (Arc::clone(client), Arc::clone(watcher));
        Self { client, allocs, scope, watcher, specs: Mutex::default() }
    }

    fn visible(&self) -> Vec<(Arc<Allocation>, AllocHandle)> {
        let visible = |runner: &AllocHandle| {
            let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
            let is_visible =
                self.scope.namespace.as_ref().is_none_or(|own| *own == alloc.namespace);
            is_visible.then(|| (alloc, runner.clone()))
        };
        let allocs = self.allocs.borrow().clone();
        allocs.values().filter_map(visible).collect()
    }

    fn task(&self, container: &Spec) -> Option<TaskRunnerHandle> {
        self.allocs.borrow().get(container.alloc_id.as_str())?.tasks.get(&container.task).cloned()
    }
}

/// Whether Compose would have deleted the container, by `rm`, `down` or an update.
fn is_removed(alloc: &Allocation, task: &TaskState) -> bool {
    Hold::of(task) == Some(Hold::Removed)
        || (alloc.is_server_terminal() && task.state == TaskPhase::Dead && keeps_containers(alloc))
}

/// Returns a future that completes at the channel's next value.
fn next_value<T: Send + Sync + 'static>(receiver: &watch::Receiver<T>) -> BoxFuture<'static, ()> {
    let mut receiver = receiver.clone();
    receiver.mark_unchanged();
    async move {
        if receiver.changed().await.is_err() {
            future::pending::<()>().await;
        }
    }
    .boxed()
}

impl Backend for NodeBackend {
    fn host(&self) -> Host {
        let node = Arc::clone(&self.client.node.borrow());
        let attribute = |name: &str| node.attributes.get(name).cloned().unwrap_or_default();
        Host {
            id: node.id.to_string(),
            name: node.name.clone(),
            operating_system: format!("{} {}", attribute("os.name"), attribute("os.version")),
            kernel_version: attribute("kernel.version"),
            cores: u64::from(node.node_resources.cpu.total_cpu_cores).max(1),
            memory_bytes: attribute("memory.totalbytes").parse().unwrap_or(0),
            cgroup_version: attribute("os.cgroups.version"),
            subnet: attribute(bridge_subnet::ACTIVE),
        }
    }

    fn containers(&self) -> Vec<Container> {
        let mut specs = self.specs.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut previous, mut containers) = (std::mem::take(&mut *specs), Vec::new());
        for (alloc, runner) in self.visible() {
            for (name, task) in &runner.tasks {
                let snapshot = task.snapshot.borrow().clone();
                if snapshot.state.started_at.is_never()
                    || crate::task::built_in::is(&alloc, name)
                    || is_removed(&alloc, &snapshot.state)
                {
                    continue;
                }
                let sandbox = Arc::clone(&task.sandbox.borrow());
                let key = (alloc.id.to_string(), name.clone());
                let version =
                    (alloc.alloc_modify_index, snapshot.state.started_at, sandbox.is_made);
                // A task that has exited no longer holds its image, so its description is retained.
                let is_valid =
                    |(old, _): &(Version, _)| *old == version || snapshot.handle.is_none();
                let cached = previous.remove(&key).filter(is_valid);
                let described = cached.or_else(|| {
                    let mut spec = describe::spec(&self.client, &alloc, name, &sandbox, &snapshot)?;
                    if self.scope.values_of.as_ref().is_none_or(|own| *own == alloc.job_key()) {
                        let private = self.client.private_dir(&alloc.id).task(name);
                        spec.labels.extend(project::stored_labels(&private));
                    }
                    Some((version, Arc::new(spec)))
                });
                let Some((version, spec)) = described else { continue };
                let health = status::health(&runner.snapshot.borrow(), name);
                let process = snapshot.handle.as_ref().and_then(TaskHandle::process);
                let pid = process.map_or(0, |process| process.pid);
                containers.push((
                    alloc.job_id.clone(),
                    alloc.namespace.clone(),
                    status::container(Arc::clone(&spec), &snapshot.state, health, pid),
                ));
                specs.insert(key, (version, spec));
            }
        }
        // A name has one container, so a successor appears once its predecessor has exited. Traefik
        // drops a router that two containers define differently.
        containers.order_by_key(|(.., it)| (it.state != State::Running, it.spec.created));
        let mut names = BTreeSet::new();
        let first = |(job, namespace, it): (_, _, Container)| {
            names.insert((job, namespace, it.spec.name.clone())).then_some(it)
        };
        containers.into_iter().filter_map(first).collect()
    }

    fn networks(&self, container: &Spec) -> Vec<Network> {
        let alloc = self
            .allocs
            .borrow()
            .get(container.alloc_id.as_str())
            .map(|runner| Arc::clone(&runner.snapshot.borrow().alloc));
        alloc.map(|it| project::networks(&self.client, &it, &container.network)).unwrap_or_default()
    }

    fn changed(&self) -> BoxFuture<'static, ()> {
        let mut changes = vec![next_value(&self.allocs)];
        for (_, runner) in self.visible() {
            changes.push(next_value(&runner.snapshot));
            changes.extend(runner.tasks.values().map(|task| next_value(&task.snapshot)));
        }
        future::select_all(changes).map(drop).boxed()
    }

    fn usage(&self, container: &Spec) -> Option<Usage> {
        let handle = self.task(container)?.snapshot.borrow().handle.clone()?;
        usage::read(&handle, &self.host())
    }

    fn logs(
        &self,
        container: &Spec,
        query: LogQuery,
    ) -> BoxStream<'static, io::Result<Vec<LogLine>>> {
        let Some(task) = self.task(container) else { return stream::empty().boxed() };
        let dir =
            AllocDir::new(&self.client.settings.alloc_dir, &container.alloc_id.as_str().into());
        logs::for_docker(&self.watcher, dir.logs(), container.task.clone(), task.snapshot, query)
    }
}
