//! The node's API: files, signals, restarts, exec, statistics and garbage collection. The HTTP
//! layer calls it.

mod control;
mod file_info;
mod files;
mod gauges;
mod stats;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

pub use files::{FileInfo, OpenedFile};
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
use stead_sys::clock;
use tokio::sync::watch;

use super::alloc::dir::AllocDir;
use super::alloc::handle::AllocLine;
use super::context::Site;
use super::error::ClientError;
use super::metadata::Metadata;
use super::run::Lines;
use super::task::handle::TaskLine;

/// API of this agent's client. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Local {
    pub(crate) site: Arc<Site>,
    pub(crate) lines: watch::Receiver<Lines>,
    pub(crate) registered: watch::Receiver<u64>,
    /// Sending a change registers the node again.
    pub(crate) node: watch::Sender<Arc<Node>>,
    /// Node metadata. The lock is held while a change is persisted.
    pub(crate) meta: Arc<Mutex<Metadata>>,
    /// Recent samples for [`ClientEndpoint::gauges`], newest first. Never held across an await.
    pub(crate) readings: Arc<Mutex<Readings>>,
}

/// Shortest interval that gives a meaningful CPU average.
const LEAST: Duration = Duration::from_secs(5);

pub(crate) type Readings = [Option<Arc<Reading>>; 2];

/// CPU counters of the host and its tasks at one time.
#[derive(Debug)]
pub(crate) struct Reading {
    at: Instant,
    processors: String,
    tasks: BTreeMap<AllocId, stats::Counters>,
}

impl Reading {
    fn of(lines: &Lines) -> Self {
        let tasks = lines.iter().map(|(id, line)| (id.clone(), stats::so_far(line))).collect();
        Self { at: clock::monotonic(), processors: stats::counters(), tasks }
    }

    /// Returns whether the sample is a usable baseline: neither too recent nor stale.
    fn is_of_use(&self) -> bool {
        (LEAST..Duration::from_mins(5)).contains(&self.at.elapsed())
    }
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

impl Local {
    /// Returns the current description of the node.
    pub fn node(&self) -> Arc<Node> {
        Arc::clone(&self.node.borrow())
    }

    /// Changes the node's dynamic metadata. Returns the effective metadata and its sources.
    pub async fn change_meta(
        &self,
        change: MetaChange,
    ) -> Result<(BTreeMap<String, String>, Metadata), ClientError> {
        let local = self.clone();
        blocking(move || {
            let mut meta = local.meta.lock().unwrap_or_else(PoisonError::into_inner);
            if !change.is_empty() {
                let changed = meta.with(change);
                changed.save(&local.site.settings.state_dir).map_err(|error| {
                    let text = format!("failed to persist node metadata: {error}");
                    ClientError::File { text, missing: false }
                })?;
                *meta = changed;
                let all = meta.all();
                local.node.send_modify(|node| {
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
        Ok(Arc::clone(&self.line(id)?.view.borrow().alloc))
    }

    /// Returns the image store, or `None` if the node runs no containers.
    pub fn images(&self) -> Option<&Store> {
        self.site.images.as_ref()
    }

    /// Returns the tasks that keep images in use.
    pub fn image_users(&self) -> Vec<ImageUser> {
        let lines = self.lines.borrow();
        let of_line = |line: &AllocLine| -> Vec<ImageUser> {
            let alloc = Arc::clone(&line.view.borrow().alloc);
            let user = |(task, line): (&String, &TaskLine)| {
                let image = line.view.borrow().image?;
                let (alloc, job) = (alloc.id.clone(), alloc.job_id.clone());
                Some(ImageUser { image, alloc, job, task: task.clone() })
            };
            line.tasks.iter().filter_map(user).collect()
        };
        lines.values().flat_map(of_line).collect()
    }

    fn line(&self, id: &str) -> Result<AllocLine, ClientError> {
        self.lines.borrow().get(id).cloned().ok_or_else(|| ClientError::UnknownAlloc(id.to_owned()))
    }

    fn dir(&self, id: &str) -> Result<AllocDir, ClientError> {
        let line = self.line(id)?;
        let alloc = Arc::clone(&line.view.borrow().alloc);
        Ok(AllocDir::new(&self.site.settings.alloc_dir, &alloc.id))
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

    /// Returns the latest check results of an allocation, by check ID.
    pub fn checks(&self, alloc: &str) -> Result<Arc<BTreeMap<String, AllocCheck>>, ClientError> {
        Ok(Arc::clone(&self.line(alloc)?.view.borrow().checks))
    }

    /// Returns the task names of an allocation.
    pub fn tasks(&self, alloc: &str) -> Result<Vec<String>, ClientError> {
        Ok(self.line(alloc)?.tasks.keys().cloned().collect())
    }

    /// Returns a future that completes when the task is dead and its logs are complete. It fails if
    /// the agent stops first.
    pub fn ended(
        &self,
        alloc: &str,
        task: &str,
    ) -> Result<impl Future<Output = std::io::Result<()>> + Send + use<>, ClientError> {
        let line = self.line(alloc)?;
        let line = line.tasks.get(task).ok_or_else(|| ClientError::UnknownTask(task.to_owned()))?;
        let mut view = line.view.clone();
        Ok(async move {
            let ended = view.wait_for(|view| view.state.state == TaskPhase::Dead).await;
            ended.map(drop).map_err(|_| std::io::Error::other("the agent is stopping"))
        })
    }

    /// Returns the resource usage of an allocation, or of one of its tasks.
    pub async fn stats(&self, alloc: &str, task: Option<&str>) -> Result<AllocUsage, ClientError> {
        let (line, task) = (self.line(alloc)?, task.map(str::to_owned));
        let mhz = self.core_mhz();
        let read = line.clone();
        let before = blocking(move || Ok(stats::so_far(&read))).await?;
        tokio::time::sleep(stats::BETWEEN).await;
        blocking(move || {
            let now = stats::so_far(&line);
            Ok(stats::alloc(&line, task.as_deref(), mhz, (&before, &now)))
        })
        .await
    }

    /// Returns the resource usage of the host.
    pub async fn host_stats(&self) -> Result<HostUsage, ClientError> {
        let (dir, mhz) = (self.site.settings.alloc_dir.clone(), self.core_mhz());
        let before = blocking(|| Ok(stats::counters())).await?;
        tokio::time::sleep(stats::BETWEEN).await;
        blocking(move || Ok(stats::host(&dir, mhz, (&before, &stats::counters())))).await
    }

    /// Returns the node's metrics. Sampling happens only on request, so CPU percentages are
    /// averages since the previous request.
    pub async fn gauges(&self) -> Result<Vec<Gauge>, ClientError> {
        let last = self.readings.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let before = if let Some(last) = last.into_iter().flatten().find(|last| last.is_of_use()) {
            last
        } else {
            let lines = self.lines.borrow().clone();
            let first = blocking(move || Ok(Reading::of(&lines))).await?;
            tokio::time::sleep(stats::BETWEEN).await;
            Arc::new(first)
        };
        let local = self.clone();
        blocking(move || Ok(local.gauges_since(&before))).await
    }

    fn gauges_since(&self, before: &Reading) -> Vec<Gauge> {
        let (lines, mhz) = (self.lines.borrow().clone(), self.core_mhz());
        let now = Reading::of(&lines);
        let none = stats::Counters::new();
        let measured = |(id, line): (&AllocId, &AllocLine)| {
            let (old, new) = (before.tasks.get(id), now.tasks.get(id));
            let counters = (old.unwrap_or(&none), new.unwrap_or(&none));
            let state = |(name, line): (&String, &TaskLine)| {
                (name.clone(), line.view.borrow().state.clone())
            };
            gauges::Measured {
                alloc: Arc::clone(&line.view.borrow().alloc),
                tasks: line.tasks.iter().map(state).collect(),
                usage: stats::alloc(line, None, mhz, counters),
            }
        };
        let allocs: Vec<gauges::Measured> = lines.iter().map(measured).collect();
        let alloc_dir = &self.site.settings.alloc_dir;
        let host = stats::host(alloc_dir, mhz, (&before.processors, &now.processors));
        let mut readings = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        if readings[0].as_ref().is_none_or(|last| last.at.elapsed() >= LEAST) {
            *readings = [Some(Arc::new(now)), readings[0].take()];
        }
        drop(readings);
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
        let handle = self.running(alloc, task)?;
        handle.exec(request).await.map_err(ClientError::Driver)
    }

    /// Returns the driver handle of a running task.
    fn running(&self, alloc: &str, task: &str) -> Result<TaskHandle, ClientError> {
        let line = self.line(alloc)?;
        let line = line.tasks.get(task).ok_or_else(|| ClientError::UnknownTask(task.to_owned()))?;
        let view = line.view.borrow().clone();
        view.handle.filter(|_| view.running).ok_or(ClientError::NotRunning)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ClientError> + Send + 'static,
) -> Result<T, ClientError> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| {
        let text = format!("blocking task failed: {error}");
        Err(ClientError::File { text, missing: false })
    })
}
