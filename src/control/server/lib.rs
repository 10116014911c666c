//! The server: turns requests from users and nodes into Raft commands and, on the leader,
//! reconciles jobs.
//!
//! ```text
//! http, client ──▶ endpoint/ ──▶ propose ──▶ raft ──▶ state
//!                                  │ triggers: the loops that the command affects
//!                                  ▼ (leader only)
//!      ┌──────────┬────────────────┬────────────┬──────────┬───────┬───────┬─────────────┐
//!    evals    heartbeat   deployment_watcher  drainer   periodic   gc  key_rotation  volume_watcher
//!      │ deliver
//!    workers: snapshot ──▶ scheduler ──▶ Plan ──▶ propose
//! ```
//!
//! - `endpoint/`: the write operations, one file per resource.
//! - `leader/`: the loops that run only on the leader. Each has a pure core that decides and a
//!   `runner.rs` that acts.
//! - `secrets/`: the keyring for variables and workload identities.
//! - `consul/`: the built-in catalog and keys that stand in for Consul.
//! - `lease/`: refuses changes to the jobs and volumes that an operation on data holds.
//! - `gate/`: refuses a feature until every server runs a release that has it.
//! - `delays.rs`: keeps the length of delays and locks across jumps of the clock and elections.
//! - `management_token.rs`: the derived management token and its file.
//! - `node_calls.rs`: calls about storage between the leader and the nodes.
//! - `restore.rs`: replaces the state with a snapshot while the loops are paused.
//! - `revive.rs`: retries a failed job that is registered again unchanged.
//! - `set_aside.rs`: keeps a job that crashes the scheduler from stopping the agent.
//!
//! Every state change goes through [`Server::propose`] on the leader, which notifies the affected
//! loops, so idle loops never poll. A notification is only a hint: the loop then reads the latest
//! snapshot.
//!
//! A new job is scheduled before it is proposed, and its plan is committed with it in one log entry
//! and one fsync.
//!
//! Plans are validated again when they are applied, so workers need no lock. They schedule
//! concurrently from snapshots, share fsyncs, and retry after a rejection.
//!
//! The HTTP layer and the agent call this crate. It has no knowledge of drivers or networks.

mod config;
pub mod consul;
pub mod delays;
pub mod dispatch;
mod endpoint;
mod error;
pub mod gate;
mod key_copies;
pub mod leader;
pub mod lease;
mod management_token;
mod metrics;
mod moved_data;
mod node_calls;
mod propose;
mod purge;
mod restore;
mod revive;
mod scheduler_view;
pub mod secrets;
mod set_aside;
mod worker;
mod worker_status;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use config::ServerConfig;
pub use dispatch::Dispatch;
pub use endpoint::allocs::{AllocCursor, NodeAllocs};
pub use endpoint::csi::{CsiPage, PutCsiVolume};
pub use endpoint::deployments::{DeploymentChanged, SetAllocHealth};
pub use endpoint::dispatch::Dispatched;
pub use endpoint::host_volumes::outdated::OutdatedVolumes;
pub use endpoint::host_volumes::{
    DeleteHostVolume, HostVolumeAction, HostVolumeDeleted, HostVolumeWritten,
};
pub use endpoint::identity::Workload;
pub use endpoint::jobs::{
    DeregisterJob, DryRun, ForceReschedule, JobChanged, Preserve, RegisterJob,
};
pub use endpoint::node_data::CLIENT_KEY_ATTRIBUTE;
pub use endpoint::nodes::{NodeChanged, NodeLease};
pub use endpoint::one_time_tokens::OneTimeTokenCreated;
pub use endpoint::operator::ServerHealth;
pub use endpoint::simulation::Simulated;
pub use endpoint::variables::{PutVariable, VariableConflict};
pub use endpoint::vault;
pub use error::ServerError;
pub use leader::LeaderEpoch;
use leader::Loops;
pub use leader::evals::runner::BrokerStats;
pub use propose::Proposed;
use restore::Pause;
pub use restore::Restorable;
use scheduler_view::NodeSets;
use stead_model::Timestamp;
pub use stead_raft::RaftStats;
use stead_raft::{Leadership, RaftHandle};
pub use stead_scheduler::Config as SchedulerConfig;
use stead_scheduler::Config;
use stead_state::{RowTable, State, Watch};
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::{Semaphore, mpsc, oneshot};
pub use worker_status::WorkerStatus;

use crate::secrets::Keyring;

/// Handle to a server. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct Server {
    inner: Arc<Inner>,
    /// ID of the lease that the commands of this handle pass.
    holder: Option<Arc<str>>,
    /// Whether its commands may use the reserve of a full disk, even without a lease.
    is_urgent: bool,
}

#[derive(Debug)]
struct Inner {
    raft: RaftHandle,
    config: ServerConfig,
    tasks: TaskSet,
    /// Whether ACLs are enforced.
    has_acl: AtomicBool,
    /// Mailboxes of the leader's loops. Set only on the leader.
    loops: Mutex<Option<Arc<Loops>>>,
    node_sets: NodeSets,
    /// See [`Server::relax_volume_rules`].
    relaxed_volumes: AtomicBool,
    /// Monotonic time, in nanoseconds, before which no node is marked down.
    nodes_expire_from: AtomicI64,
    in_flight: tokio::sync::watch::Sender<lease::InFlight>,
    calls: node_calls::PendingCalls,
    csi_locks: endpoint::csi::VolumeLocks,
    /// Serializes changes to auth methods and binding rules, which span several commands.
    auth_method_lock: tokio::sync::Mutex<()>,
    providers: stead_login::Providers,
    consul_indexes: consul::ResultIndexes,
    /// Serializes changes to external services, which read a record and write it back.
    consul_external_lock: tokio::sync::Mutex<()>,
    /// Requests to pause the loops.
    pauses: mpsc::Sender<Pause>,
    /// Allows one RSA key generation at a time.
    rsa_generation: Arc<Semaphore>,
    /// See [`Server::lacks_key_copy`].
    lacks_key_copy: tokio::sync::watch::Sender<bool>,
    /// The files that hold the management token.
    token_files: Mutex<Vec<PathBuf>>,
}

impl Server {
    /// Starts a server on top of `raft`. It runs until `stop` is cancelled or [`Server::shutdown`]
    /// is called.
    pub fn start(raft: RaftHandle, config: ServerConfig, stop: &CancellationToken) -> Self {
        let (pauses, pause_requests) = mpsc::channel(1);
        let inner = Inner {
            raft,
            has_acl: AtomicBool::new(config.has_acl),
            config,
            tasks: TaskSet::new("server", stop),
            loops: Mutex::new(None),
            node_sets: NodeSets::default(),
            relaxed_volumes: false.into(),
            nodes_expire_from: i64::MIN.into(),
            lacks_key_copy: tokio::sync::watch::Sender::default(),
            in_flight: tokio::sync::watch::Sender::default(),
            calls: node_calls::PendingCalls::default(),
            csi_locks: endpoint::csi::VolumeLocks::default(),
            auth_method_lock: tokio::sync::Mutex::default(),
            providers: stead_login::Providers::default(),
            consul_indexes: consul::ResultIndexes::default(),
            consul_external_lock: tokio::sync::Mutex::default(),
            pauses,
            rsa_generation: Arc::new(Semaphore::new(1)),
            token_files: Mutex::default(),
        };
        let server = Self { inner: Arc::new(inner), holder: None, is_urgent: false };
        let tasks = &server.inner.tasks;
        tasks.spawn("clock jumps", delays::follow_jumps(server.clone(), tasks.stop_token()));
        tasks.spawn(
            "leader",
            leader::watch_leadership(server.clone(), pause_requests, tasks.stop_token()),
        );
        server
    }

    /// Returns the Raft handle.
    pub fn raft(&self) -> &RaftHandle {
        &self.inner.raft
    }

    /// Returns the latest local state snapshot.
    pub fn state(&self) -> Arc<State> {
        self.inner.raft.state()
    }

    /// Returns the watch on the state, for blocking queries.
    pub fn watch(&self) -> &Watch {
        self.inner.raft.watch()
    }

    /// Whether this server is the leader and its loops are running.
    pub fn is_leading(&self) -> bool {
        self.loops().is_some()
    }

    /// Whether this server is the leader and still has contact with a quorum.
    pub fn is_followed(&self) -> bool {
        self.is_leading() && self.inner.raft.is_led()
    }

    /// Waits until this server is the leader and its loops are running. Returns `false` after
    /// `limit`.
    pub async fn wait_until_leading(&self, limit: Duration) -> bool {
        let mut leadership = self.inner.raft.leadership();
        let leading = async {
            while !self.is_leading() {
                // The loops start immediately after this leadership change.
                if leadership.wait_for(Leadership::is_leader).await.is_err() {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(limit, leading).await.is_ok() && self.is_leading()
    }

    /// Returns the number of scheduler workers.
    pub fn workers(&self) -> usize {
        self.inner.config.workers
    }

    /// Returns the evaluation queue lengths, or `None` if this server is not the leader.
    pub async fn queues(&self) -> Option<BrokerStats> {
        let loops = self.loops()?;
        let (reply, stats) = oneshot::channel();
        loops.evals.send(leader::evals::runner::Event::Count(reply)).await.ok()?;
        stats.await.ok()
    }

    /// Whether ACLs are enforced.
    ///
    /// One server without ACLs would expose every node, so they are enforced everywhere once any
    /// server enables them. They stay enforced even if that server is removed.
    pub fn has_acl(&self) -> bool {
        let enabled = &self.inner.has_acl;
        if !enabled.load(Ordering::Relaxed) && self.raft().has_other(|member| member.has_acl) {
            enabled.store(true, Ordering::Relaxed);
        }
        enabled.load(Ordering::Relaxed)
    }

    /// Returns the keyring.
    pub fn keyring(&self) -> &Keyring {
        &self.inner.config.keyring
    }

    /// Returns the directory for temporary files.
    pub fn directory(&self) -> &Path {
        &self.inner.config.directory
    }

    /// Returns the scheduler configuration.
    pub fn scheduler_config(&self) -> Config {
        scheduler_config(&self.state())
    }

    fn loops(&self) -> Option<Arc<Loops>> {
        self.inner.loops.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_loops(&self, loops: Option<Arc<Loops>>) {
        *self.inner.loops.lock().unwrap_or_else(PoisonError::into_inner) = loops;
    }

    /// Stops the loops and returns whether all of them exited within `grace`. Raft keeps running
    /// until its owner stops it.
    pub async fn shutdown(&self, grace: Duration) -> bool {
        self.inner.tasks.shutdown(grace).await
    }
}

/// Key of the single scheduler configuration row.
const SCHEDULER_CONFIG: &str = "default";

fn scheduler_config(state: &State) -> Config {
    let row = state.row(RowTable::SchedulerConfig, SCHEDULER_CONFIG);
    row.and_then(|row| stead_sys::json::from_ref(&row.value).ok()).unwrap_or_default()
}

/// Returns the leader's time, for checks that a follower makes too.
fn cluster_now() -> Timestamp {
    Timestamp(stead_sys::cluster_clock::now())
}

fn now() -> Timestamp {
    Timestamp(stead_sys::clock::unix_nanos())
}
