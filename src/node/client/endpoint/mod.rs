//! The node's API: files, signals, restarts, exec, statistics and garbage collection. The HTTP
//! layer calls it.

mod baseline;
mod control;
mod file_info;
mod files;
mod gauges;
mod image_source;
mod node_watch;
mod protection;
mod reconfigure;
mod session;
mod stats;
mod task_counters;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

pub(crate) use baseline::Baselines;
use baseline::Reading;
pub use files::{FileInfo, OpenedFile};
pub(crate) use stats::host_memory;
pub use stats::{
    AllocUsage, CoreUsage, CpuStats, DiskUsage, HostMemory, HostUsage, MemoryStats, TaskUsage,
    Usage,
};
use stead_driver::{ExecRequest, ExecSession, TaskHandle};
use stead_image::{Digest, Store};
use stead_model::allocation::TaskPhase;
use stead_model::gauge::Gauge;
use stead_model::node::MetaChange;
use stead_model::{AllocCheck, AllocId, Allocation, Node};
use tokio::sync::watch;

use super::alloc::dir::AllocDir;
use super::alloc::handle::AllocHandle;
use super::context::ClientContext;
use super::device::usage::Sample;
use super::error::ClientError;
use super::history::{History, Selection, Window};
use super::metadata::Metadata;
use super::run::AllocHandles;
use super::task::handle::TaskRunnerHandle;

/// API of this agent's client. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ClientEndpoint {
    pub(crate) client: Arc<ClientContext>,
    pub(crate) handles: watch::Receiver<AllocHandles>,
    pub(crate) registered: watch::Receiver<u64>,
    /// Sending a change registers the node again.
    pub(crate) node: watch::Sender<Arc<Node>>,
    /// Node metadata. The lock is held while a change is persisted.
    pub(crate) meta: Arc<Mutex<Metadata>>,
    pub(crate) history: History,
}

/// A task that keeps an image in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageUser {
    /// Image ID.
    pub image: Digest,
    /// Allocation ID.
    pub alloc: AllocId,
    /// Job ID.
    pub job: String,
    /// Task name.
    pub task: String,
}

impl ClientEndpoint {
    /// Returns the current description of the node.
    pub fn node(&self) -> Arc<Node> {
        Arc::clone(&self.node.borrow())
    }

    /// Returns the path of the network namespace of a bridged allocation, if the node has networks.
    pub fn netns(&self, alloc: &str) -> Option<std::path::PathBuf> {
        self.client.networks.netns(alloc)
    }

    /// Returns the client's connection to the servers.
    pub fn upstream(&self) -> &dyn crate::upstream::Upstream {
        &*self.client.upstream
    }

    /// Changes the node's dynamic metadata. Returns the effective metadata and its sources.
    pub async fn change_meta(
        &self,
        change: MetaChange,
    ) -> Result<(BTreeMap<String, String>, Metadata), ClientError> {
        let endpoint = self.clone();
        blocking(move || {
            let mut meta = endpoint.meta.lock().unwrap_or_else(PoisonError::into_inner);
            if !change.is_empty() {
                let changed = meta.with(change);
                changed.check_growth(&meta).map_err(|reason| ClientError::Several(vec![reason]))?;
                changed.save(&endpoint.client.settings.state_dir).map_err(|error| {
                    let text = format!("failed to persist node metadata: {error}");
                    ClientError::File { text, missing: false }
                })?;
                *meta = changed;
                let all = meta.all();
                endpoint.node.send_modify(|node| {
                    *node = Arc::new(Node { meta: all, ..Node::clone(node) });
                });
            }
            Ok((meta.all(), meta.clone()))
        })
        .await
    }

    /// Waits until the node is registered.
    pub async fn registered(&self) {
        // An error means that the client has stopped and will never register.
        drop(self.registered.clone().wait_for(|times| *times > 0).await);
    }

    /// Returns an allocation of this node, as last received from the servers.
    pub fn alloc(&self, id: &str) -> Result<Arc<Allocation>, ClientError> {
        Ok(Arc::clone(&self.runner(id)?.snapshot.borrow().alloc))
    }

    /// Returns the allocations with the addresses and services that they have now, even if the
    /// servers have not received these.
    pub fn current_allocs(&self) -> Vec<Allocation> {
        let current = |handle: &AllocHandle| {
            let snapshot = handle.snapshot.borrow();
            let reported = snapshot.reported.as_deref()?;
            Some(Allocation {
                client_status: reported.client_status,
                network_status: reported.network_status.clone(),
                services: reported.services.clone(),
                ..Allocation::clone(&snapshot.alloc)
            })
        };
        self.handles.borrow().values().filter_map(current).collect()
    }

    /// Returns the image store, or `None` if the node runs no containers.
    pub fn images(&self) -> Option<&Store> {
        self.client.images.as_ref()
    }

    /// Opens the node's network, and returns it with its settings.
    pub async fn open_network(
        &self,
    ) -> std::io::Result<(stead_network::Network, stead_network::NetworkConfig)> {
        let networks = &self.client.networks;
        let network = networks.get().await.map_err(std::io::Error::other)?;
        let opened = network.cloned().zip(networks.config.clone());
        opened.ok_or_else(|| std::io::Error::other("this node cannot create networks"))
    }

    /// Returns the tasks that keep images in use.
    pub fn image_users(&self) -> Vec<ImageUser> {
        let handles = self.handles.borrow();
        let users_of = |runner: &AllocHandle| -> Vec<ImageUser> {
            let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
            let user = |(task, runner): (&String, &TaskRunnerHandle)| {
                let image = runner.snapshot.borrow().image?;
                let (alloc, job) = (alloc.id.clone(), alloc.job_id.clone());
                Some(ImageUser { image, alloc, job, task: task.clone() })
            };
            runner.tasks.iter().filter_map(user).collect()
        };
        handles.values().flat_map(users_of).collect()
    }

    fn runner(&self, id: &str) -> Result<AllocHandle, ClientError> {
        self.handles
            .borrow()
            .get(id)
            .cloned()
            .ok_or_else(|| ClientError::UnknownAlloc(id.to_owned()))
    }

    fn dir(&self, id: &str) -> Result<AllocDir, ClientError> {
        let runner = self.runner(id)?;
        let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
        Ok(AllocDir::new(&self.client.settings.alloc_dir, &alloc.id))
    }

    /// Lists a directory of an allocation.
    pub async fn list(&self, alloc: &str, path: &str) -> Result<Vec<FileInfo>, ClientError> {
        let (dir, path) = (self.dir(alloc)?, path.to_owned());
        blocking(move || files::list(&dir, &path)).await
    }

    /// Returns the metadata of a path in an allocation.
    pub async fn stat(&self, alloc: &str, path: &str) -> Result<FileInfo, ClientError> {
        let (dir, path) = (self.dir(alloc)?, path.to_owned());
        blocking(move || files::stat(&dir, &path)).await
    }

    /// Opens a regular file of an allocation. Files in secrets directories are rejected.
    pub async fn open(&self, alloc: &str, path: &str) -> Result<OpenedFile, ClientError> {
        let (dir, path) = (self.dir(alloc)?, path.to_owned());
        blocking(move || files::open_file(&dir, &path)).await
    }

    /// Returns the log directory of an allocation.
    pub fn log_dir(&self, alloc: &str) -> Result<std::path::PathBuf, ClientError> {
        Ok(self.dir(alloc)?.logs())
    }

    /// Returns the node's drivers.
    pub fn drivers(&self) -> &stead_driver::Drivers {
        &self.client.drivers
    }

    /// Streams the lines of a task. With a `watcher`, waits for more until the task is dead.
    pub fn log_lines(
        &self,
        alloc: &str,
        task: &str,
        wanted: crate::logs::Wanted,
        watcher: Option<&crate::logs::LogWatcher>,
    ) -> Result<crate::logs::Lines, ClientError> {
        let runner = self.runner(alloc)?;
        let runner =
            runner.tasks.get(task).ok_or_else(|| ClientError::UnknownTask(task.to_owned()))?;
        let follow = watcher.map(|watcher| (watcher, runner.snapshot.clone()));
        Ok(crate::logs::stream(self.log_dir(alloc)?, task.to_owned(), wanted, follow, None))
    }

    /// Returns the latest check results of an allocation, by check ID.
    pub fn checks(&self, alloc: &str) -> Result<Arc<BTreeMap<String, AllocCheck>>, ClientError> {
        Ok(Arc::clone(&self.runner(alloc)?.snapshot.borrow().checks))
    }

    /// Returns the task names of an allocation.
    pub fn tasks(&self, alloc: &str) -> Result<Vec<String>, ClientError> {
        Ok(self.runner(alloc)?.tasks.keys().cloned().collect())
    }

    /// Returns a future that completes when the task is dead and its logs are complete. It fails if
    /// the agent stops first.
    pub fn ended(
        &self,
        alloc: &str,
        task: &str,
    ) -> Result<impl Future<Output = std::io::Result<()>> + Send + use<>, ClientError> {
        let runner = self.runner(alloc)?;
        let runner =
            runner.tasks.get(task).ok_or_else(|| ClientError::UnknownTask(task.to_owned()))?;
        let mut snapshot = runner.snapshot.clone();
        Ok(async move {
            let ended = snapshot.wait_for(|snapshot| snapshot.state.state == TaskPhase::Dead).await;
            ended.map(drop).map_err(|_| std::io::Error::other("the agent is stopping"))
        })
    }

    /// Returns the resource usage of an allocation, or of one of its tasks.
    pub async fn stats(&self, alloc: &str, task: Option<&str>) -> Result<AllocUsage, ClientError> {
        let (runner, task) = (self.runner(alloc)?, task.map(str::to_owned));
        let mhz = self.core_mhz();
        let before = self.baseline().await?;
        let alloc = Arc::clone(&runner.snapshot.borrow().alloc);
        let before = before.tasks.get(&alloc.id).cloned().unwrap_or_default();
        let mut usage = blocking(move || {
            let now = stats::task_counters(&runner);
            Ok(stats::alloc(&runner, task.as_deref(), mhz, &before, &now))
        })
        .await?;
        Sample::of_alloc(&self.client.devices, &alloc).await.add_to(&mut usage, &alloc);
        Ok(usage)
    }

    /// Returns the resource usage of the host.
    pub async fn host_stats(&self) -> Result<HostUsage, ClientError> {
        let (dir, mhz) = (self.client.settings.alloc_dir.clone(), self.core_mhz());
        let before = self.baseline().await?;
        let measure = move || stats::host(&dir, mhz, &before.host_cpu, &stats::host_cpu_counters());
        let mut usage = blocking(move || Ok(measure())).await?;
        usage.device_stats = Sample::of_host(&self.client.devices).await.host_stats();
        Ok(usage)
    }

    /// Returns recorded usage, in the format of the `stats/history` routes.
    pub async fn usage_history(
        &self,
        selection: Selection,
        window: Window,
    ) -> Result<serde_json::Value, ClientError> {
        self.history.query(selection, window).await.map_err(|error| {
            let text = format!("failed to read the usage history: {error}");
            ClientError::File { text, missing: false }
        })
    }

    /// Returns the reading from which CPU usage is averaged.
    async fn baseline(&self) -> Result<Arc<Reading>, ClientError> {
        let (baselines, handles) =
            (Arc::clone(&self.history.baselines), self.handles.borrow().clone());
        let reading = blocking(move || Ok(baselines.select(&handles))).await?;
        reading.mature().await;
        Ok(reading)
    }

    /// Returns the node's metrics.
    pub async fn gauges(&self) -> Result<Vec<Gauge>, ClientError> {
        let before = self.baseline().await?;
        let endpoint = self.clone();
        let mut gauges = blocking(move || Ok(endpoint.gauges_since(&before))).await?;
        gauges.extend(crate::volume::host::gauges(&self.client).await);
        let devices = Sample::of_host(&self.client.devices).await;
        gauges.extend(devices.gauges(&self.node(), &self.live_allocs()));
        Ok(gauges)
    }

    fn live_allocs(&self) -> Vec<Arc<Allocation>> {
        let live = |runner: &AllocHandle| {
            let snapshot = runner.snapshot.borrow();
            (!snapshot.ended).then(|| Arc::clone(&snapshot.alloc))
        };
        self.handles.borrow().values().filter_map(live).collect()
    }

    fn gauges_since(&self, before: &Reading) -> Vec<Gauge> {
        let (handles, mhz) = (self.handles.borrow().clone(), self.core_mhz());
        let now = Reading::take(&handles);
        let none = stats::Counters::new();
        let sample = |(id, runner): (&AllocId, &AllocHandle)| {
            let (old, new) = (before.tasks.get(id), now.tasks.get(id));
            let (old, new) = (old.unwrap_or(&none), new.unwrap_or(&none));
            let state = |(name, runner): (&String, &TaskRunnerHandle)| {
                (name.clone(), runner.snapshot.borrow().state.clone())
            };
            let oom_kills = |(name, runner): (&String, &TaskRunnerHandle)| {
                (name.clone(), runner.snapshot.borrow().oom_kills)
            };
            gauges::AllocSample {
                oom_kills: runner.tasks.iter().map(oom_kills).collect(),
                alloc: Arc::clone(&runner.snapshot.borrow().alloc),
                tasks: runner.tasks.iter().map(state).collect(),
                usage: stats::alloc(runner, None, mhz, old, new),
            }
        };
        let allocs: Vec<gauges::AllocSample> = handles.iter().map(sample).collect();
        let alloc_dir = &self.client.settings.alloc_dir;
        let host = stats::host(alloc_dir, mhz, &before.host_cpu, &now.host_cpu);
        gauges::all(&self.node(), &host, &allocs)
    }

    fn core_mhz(&self) -> i64 {
        let node = self.node();
        let cores = i64::from(node.node_resources.cpu.total_cpu_cores).max(1);
        node.node_resources.cpu.cpu_shares / cores
    }

    /// Executes a command in a running task.
    pub async fn exec(
        &self,
        alloc: &str,
        task: &str,
        request: &ExecRequest,
    ) -> Result<ExecSession, ClientError> {
        let _awake = self.wake_for_operator(alloc).await;
        let handle = self.driver_handle(alloc, task)?;
        handle.exec(request).await.map_err(ClientError::Driver)
    }

    /// Returns the driver handle of a running task.
    fn driver_handle(&self, alloc: &str, task: &str) -> Result<TaskHandle, ClientError> {
        let runner = self.runner(alloc)?;
        let runner =
            runner.tasks.get(task).ok_or_else(|| ClientError::UnknownTask(task.to_owned()))?;
        let snapshot = runner.snapshot.borrow().clone();
        snapshot.handle.filter(|_| snapshot.running).ok_or(ClientError::NotRunning)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ClientError> + Send + 'static,
) -> Result<T, ClientError> {
    stead_sys::tasks::spawn_blocking(work).await.unwrap_or_else(|error| {
        let text = format!("blocking task failed: {error}");
        Err(ClientError::File { text, missing: false })
    })
}
