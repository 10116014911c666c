//! Dependencies and clock helpers shared by all allocation and task runners.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use stead_driver::Drivers;
use stead_image::Store;
use stead_model::node::NodeEvent;
use stead_model::{AllocId, Index, MonotonicTime, Nanos, Node, Timestamp};
use stead_sys::error::ErrorKind;
use stead_sys::{clock, ids};
use tokio::sync::{Notify, mpsc, watch};

use super::alloc::dir::AllocDir;
use super::crash::Crashes;
use super::heartbeat_stop::LastContact;
use super::journal::Journal;
use super::networks::LazyNetwork;
use super::node;
use super::resolver::Resolver;
use super::template::alloc_refs::AllocRefs;
use super::upstream::{Upstream, UpstreamError, WatchQuery, WatchResult, retry_after};
use super::workload::socket::TaskSocket;
use crate::artifact::ArtifactFetcher;
use crate::checks::RootStore;

/// Identical node events within this window are dropped.
const EVENT_DEDUP_WINDOW: Nanos = Nanos::from_secs(600);

/// The part of the client configuration that runners need.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Parent of the allocation directories.
    pub alloc_dir: PathBuf,
    /// Directory for the node identity, the journal and task state.
    pub state_dir: PathBuf,
    /// The node's region.
    pub region: String,
    /// Upper limit on a task's `kill_timeout`.
    pub max_kill_timeout: Nanos,
    /// Parent cgroup of all tasks.
    pub cgroup_parent: String,
    /// Environment of the agent, inherited by tasks that share the host's root filesystem.
    pub host_env: BTreeMap<String, String>,
    /// Whether services are discoverable regardless of their checks.
    pub lists_unhealthy: bool,
    /// Template functions that are disabled.
    pub denied_functions: Vec<String>,
}

/// Dependencies shared by all runners of the node.
#[derive(Debug)]
pub struct ClientContext {
    /// Paths and configuration.
    pub settings: Settings,
    /// Task drivers.
    pub drivers: Drivers,
    /// Image store, or `None` if the node runs no containers.
    pub images: Option<Store>,
    /// Artifact downloader.
    pub artifacts: ArtifactFetcher,
    /// Bridge and published ports.
    pub networks: LazyNetwork,
    /// Attachments to CNI networks.
    pub(crate) cni: crate::cni::Cni,
    /// CSI plugins and their volumes.
    pub(crate) csi: crate::volume::csi::CsiManager,
    /// Handovers of sticky ephemeral disks.
    pub(crate) disks: crate::alloc::disk::Disks,
    /// Progress of the tasks that others depend on.
    pub(crate) projects: crate::project::Projects,
    /// GPUs and USB devices.
    pub(crate) devices: crate::device::Devices,
    /// The sockets that replace Docker's.
    pub(crate) docker_api: crate::docker_api::DockerApi,
    /// Dynamic host volumes.
    pub(crate) host_volumes: crate::volume::host::HostVolumes,
    /// The holds and pauses of backups and restores.
    pub(crate) volume_access: crate::volume::access::VolumeAccess,
    /// The leases of jobs with automatic failover.
    pub(crate) fences: crate::fence::Fences,
    /// The uses of the apps that may sleep.
    pub(crate) sleep: crate::sleep::Ledger,
    pub(crate) lookups: crate::sleep::Lookups,
    /// Replaced and deleted data.
    pub(crate) trash: Arc<stead_trash::Trash>,
    /// Secrets from the built-in store or a Vault server.
    pub(crate) vault: crate::vault::Vault,
    /// Service DNS server, or `None` if it is disabled.
    pub(crate) resolver: Option<Resolver>,
    /// Consul's catalog and keys, built-in or real.
    pub(crate) consul: crate::consul::Consul,
    /// The built-in ingress, if the agent has one.
    pub(crate) ingress: Option<Arc<dyn crate::ingress::IngressHooks>>,
    /// The allocations that the Connect proxy serves.
    pub(crate) sidecars: crate::connect::Sidecars,
    /// CA certificates for health checks.
    pub trust: RootStore,
    /// Allocations referenced by the rendered templates on this node.
    pub mentions: AllocRefs,
    /// Settings of templates.
    pub(crate) templates: crate::template::config::TemplateConfig,
    /// State that survives agent restarts.
    pub journal: Journal,
    /// Jobs that are set aside because they crashed a runner.
    pub(crate) crashes: Crashes,
    /// Connection to the servers.
    pub upstream: Arc<dyn Upstream>,
    /// The same connection, with its decision on the servers' state.
    pub(crate) affiliation: Arc<crate::affiliation::Affiliation>,
    /// Current description of the node.
    pub node: watch::Receiver<Arc<Node>>,
    /// Updates `node`, which triggers a new registration.
    pub(crate) node_out: watch::Sender<Arc<Node>>,
    /// Time of the last successful heartbeat.
    pub contact: Arc<LastContact>,
    /// Whether the cluster has other nodes, as of the last heartbeat.
    pub has_neighbours: AtomicBool,
    /// Set when the tasks stop with the agent. Their health is then no longer tracked.
    pub halts: Arc<AtomicBool>,
    /// Notified when a task starts or an allocation ends.
    pub crowd_changed: Notify,
    /// Notified when the servers report that the node was removed.
    pub(crate) removed: Notify,
    /// Hands Task API sockets to the HTTP server.
    pub sockets: mpsc::Sender<TaskSocket>,
    /// Whether the defaults that are stricter than in version 0.1.0 apply.
    pub(crate) safe_defaults: bool,
    /// Whether a service from another node waits for the sources of its bind mounts.
    pub(crate) strict_binds: AtomicBool,
}

impl ClientContext {
    /// Returns the directory of the driver's state files for a task.
    pub fn task_state_dir(&self, alloc: &str, task: &str) -> PathBuf {
        self.settings.state_dir.join("tasks").join(alloc).join(task)
    }

    /// Returns the directory for the `VOLUME` data of an allocation's images, with a subdirectory
    /// per task.
    pub(crate) fn image_volumes_dir(&self, alloc: &AllocId) -> PathBuf {
        self.settings.state_dir.join("image-volumes").join(alloc.as_str())
    }

    /// Returns the directory for the agent's copies of task secrets. It is outside the allocation
    /// directory, where a task could replace it.
    pub fn private_dir(&self, alloc: &AllocId) -> AllocDir {
        AllocDir::new(&self.settings.state_dir.join("private"), alloc)
    }

    /// Logs and records a node event, unless the same event was recorded recently.
    pub(crate) fn emit_node_event(&self, message: &str) {
        self.node_out.send_if_modified(|node| {
            let is_duplicate = |event: &NodeEvent| {
                event.message == message && now().since(event.timestamp) < EVENT_DEDUP_WINDOW
            };
            let is_new = !node.events.iter().any(is_duplicate);
            if is_new {
                tracing::warn!("{message}");
                *node = Arc::new(node::with_event(node, message, now()));
            }
            is_new
        });
    }

    /// Runs a blocking query, retrying while the servers are unavailable or busy. Other errors are
    /// returned.
    pub async fn learn(
        &self,
        query: WatchQuery,
        after: Index,
    ) -> Result<(Index, WatchResult), UpstreamError> {
        let node = self.node.borrow().id.clone();
        let mut failures = 0;
        loop {
            match self.upstream.learn(&node, query.clone(), after).await {
                Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy) => {
                    failures += 1;
                    tokio::time::sleep(retry_after(failures)).await;
                }
                result => return result,
            }
        }
    }
}

/// Returns the monotonic time together with a random number for jitter.
pub fn step_clock() -> super::task::lifecycle::StepClock {
    super::task::lifecycle::StepClock { time: monotonic_now(), random: ids::random_u64() }
}

/// Returns the wall clock time.
pub fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}

/// Returns the leader's time. Use it for times that the servers receive or have issued.
pub(crate) fn cluster_now() -> Timestamp {
    Timestamp(stead_sys::cluster_clock::now())
}

/// Converts a time of this host, such as one from a shim, to the leader's clock.
pub(crate) fn to_cluster_time(time: Timestamp) -> Timestamp {
    Timestamp(time.0.saturating_add(stead_sys::cluster_clock::host_offset()))
}

/// Reverses [`to_cluster_time`].
pub(crate) fn to_host_time(time: Timestamp) -> Timestamp {
    Timestamp(time.0.saturating_sub(stead_sys::cluster_clock::host_offset()))
}

/// Returns the monotonic time. Use it for delays, which must not change when the wall clock is set.
pub fn monotonic_now() -> MonotonicTime {
    MonotonicTime(clock::steady_nanos())
}

/// Lowers `wake` to `time` if that is earlier.
pub fn wake_by<T: Copy + Ord>(wake: &mut Option<T>, time: T) {
    *wake = Some(wake.map_or(time, |earlier| earlier.min(time)));
}

/// Sleeps until a wall clock time, or forever if there is none.
pub async fn sleep_until(time: Option<Timestamp>) {
    sleep_until_monotonic(time.map(to_monotonic)).await;
}

/// Converts a wall clock time to monotonic time, using the current offset.
fn to_monotonic(time: Timestamp) -> MonotonicTime {
    let wait = time.since(now());
    monotonic_now().plus(wait)
}

/// Converts a persisted timestamp to monotonic time, or `None` if it is unset. The result is never
/// in the future, even if the wall clock has been set back.
pub fn past_to_monotonic(time: Timestamp) -> Option<MonotonicTime> {
    (!time.is_never()).then(|| to_monotonic(time).min(monotonic_now()))
}

/// Sleeps until a monotonic time, or forever if there is none.
pub async fn sleep_until_monotonic(time: Option<MonotonicTime>) {
    match time {
        Some(time) => tokio::time::sleep(time.since(monotonic_now()).to_std()).await,
        None => std::future::pending().await,
    }
}
