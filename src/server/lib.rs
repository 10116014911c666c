//! ◇ Turns what people and nodes ask for into commands, and, on the leader, keeps jobs as they should be.
//!
//! ```text
//! http, client ──▶ intend/ ──▶ propose ──▶ raft ──▶ state
//!                                │ touched ◆: what the command may have set in motion
//!                                ▼ (leader only)
//!      ┌──────────┬──────────────┬────────────┬──────────┬─────┐
//!    evals      heartbeats   deployments    drains   periodic   gc        each: drive.rs and a ◆ core
//!      │ deliver
//!    workers: snapshot ──▶ scheduler ──▶ Plan ──▶ propose
//! ```
//!
//! - [`eval_broker`], [`blocked`], [`heartbeats`], [`deployments`], [`drainer`], [`periodic`], [`gc`] (◆): what should
//!   happen.
//! - `evals.rs`, `worker.rs`, `rollouts.rs`, `drains.rs`, `nodes.rs`, `launches.rs`, `collect.rs`: make it happen.
//! - `rotations.rs`: makes the first root key, and seals variables again when theirs is to be retired.
//! - `management.rs`: the token of root, and its file.
//! - `restore.rs`: a snapshot takes the place of the state; the loops rest meanwhile.
//! - `leader.rs`: starts the loops when this server leads and stops them when it does not.
//! - `intend/`: one file per noun of what can be asked for.
//!
//! Every change of the state that this cluster sees goes through [`Server::propose`] of the leader, so a loop need not
//! look for changes: it is told what a command touched. That is a hint; each loop then looks at the newest snapshot.
//! Idle means asleep.
//!
//! A job that nobody knew is scheduled before it is proposed, and its plan goes with it: one entry of the log, one sync.
//!
//! Plans are checked again when they are applied, so workers need no lock between them: many schedule at once from
//! snapshots, their commands share one fsync, and who is refused looks again. `http` and the agent call this room; it
//! knows neither drivers nor networks.

mod config;
pub mod dispatch;
mod endpoint;
mod error;
pub mod leader;
mod management_token;
mod propose;
mod restore;
mod scheduler_view;
pub mod secrets;
mod worker;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub use config::ServerConfig;
pub use dispatch::Dispatch;
pub use endpoint::allocs::{NodeAllocs, SeenAllocs};
pub use endpoint::deployments::{DeploymentChanged, Health};
pub use endpoint::dispatch::Dispatched;
pub use endpoint::identity::Workload;
pub use endpoint::jobs::{DeregisterJob, DryRun, Failed, JobChanged, Kept, RegisterJob};
pub use endpoint::nodes::{NodeChanged, NodeLease};
pub use endpoint::operator::ServerHealth;
pub use endpoint::variables::{Contested, PutVariable};
pub use error::ServerError;
use leader::Loops;
pub use leader::Reign;
pub use leader::evals::runner::Queues;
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
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::{mpsc, oneshot};

use crate::secrets::Keyring;

/// A server. Clones are the same one.
#[derive(Debug, Clone)]
pub struct Server {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    raft: RaftHandle,
    config: ServerConfig,
    tasks: Tasks,
    /// Whether access control is on.
    has_acl: AtomicBool,
    /// The mailboxes of the leader's loops while this server leads.
    loops: Mutex<Option<Arc<Loops>>>,
    node_sets: NodeSets,
    /// To make the loops rest.
    pauses: mpsc::Sender<Pause>,
}

impl Server {
    /// Starts a server over its log. It stops when `stop` is told or by [`Server::shutdown`].
    pub fn start(raft: RaftHandle, config: ServerConfig, stop: &Stop) -> Self {
        let (pauses, to_pause) = mpsc::channel(1);
        let inner = Inner {
            raft,
            has_acl: AtomicBool::new(config.has_acl),
            config,
            tasks: Tasks::new("server", stop),
            loops: Mutex::new(None),
            node_sets: NodeSets::default(),
            pauses,
        };
        let server = Self { inner: Arc::new(inner) };
        let tasks = &server.inner.tasks;
        tasks.spawn("leader", leader::follow(server.clone(), to_pause, tasks.stop_token()));
        server
    }

    /// The log and its members.
    pub fn raft(&self) -> &RaftHandle {
        &self.inner.raft
    }

    /// The newest snapshot here.
    pub fn state(&self) -> Arc<State> {
        self.inner.raft.state()
    }

    /// The newest snapshot and those who wait for it to change.
    pub fn watch(&self) -> &Watch {
        self.inner.raft.watch()
    }

    /// Whether this server leads and its loops run.
    pub fn is_leading(&self) -> bool {
        self.loops().is_some()
    }

    /// Whether this server leads and the others still follow it.
    pub fn is_followed(&self) -> bool {
        self.is_leading() && self.inner.raft.is_led()
    }

    /// Waits until this server leads and its loops run; false when that takes longer than `limit`.
    pub async fn wait_until_leading(&self, limit: Duration) -> bool {
        let mut leadership = self.inner.raft.leadership();
        let leading = async {
            while !self.is_leading() {
                // The loops start right after the change that is seen here.
                if leadership.wait_for(Leadership::is_leader).await.is_err() {
                    return;
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(limit, leading).await.is_ok() && self.is_leading()
    }

    /// How many evaluations are worked on at once.
    pub fn workers(&self) -> usize {
        self.inner.config.workers
    }

    /// How many evaluations are where; nothing when this server does not lead.
    pub async fn queues(&self) -> Option<Queues> {
        let loops = self.loops()?;
        let (answer, counted) = oneshot::channel();
        loops.evals.send(leader::evals::runner::Event::Count(answer)).await.ok()?;
        counted.await.ok()
    }

    /// Whether who asks for something has to show that it may. One server without access control would open the nodes of all, so it is
    /// on everywhere as soon as one has it.
    /// And it stays on: that the others are gone opens nothing.
    pub fn has_acl(&self) -> bool {
        let known = &self.inner.has_acl;
        if !known.load(Ordering::Relaxed) && self.raft().has_other(|member| member.has_acl) {
            known.store(true, Ordering::Relaxed);
        }
        known.load(Ordering::Relaxed)
    }

    /// What variables are sealed with.
    pub fn keyring(&self) -> &Keyring {
        &self.inner.config.keyring
    }

    /// Where it may keep something for a moment.
    pub fn directory(&self) -> &Path {
        &self.inner.config.directory
    }

    /// The scheduler's settings.
    pub fn scheduler_config(&self) -> Config {
        scheduler_config(&self.state())
    }

    fn loops(&self) -> Option<Arc<Loops>> {
        self.inner.loops.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_loops(&self, loops: Option<Arc<Loops>>) {
        *self.inner.loops.lock().unwrap_or_else(PoisonError::into_inner) = loops;
    }

    /// Stops the loops; the log goes on until its owner stops it. Returns whether all ended in time.
    pub async fn shutdown(&self, grace: Duration) -> bool {
        self.inner.tasks.shutdown(grace).await
    }
}

/// The key of the one row of the scheduler's settings.
const SCHEDULER_CONFIG: &str = "default";

fn scheduler_config(state: &State) -> Config {
    let row = state.row(RowTable::SchedulerConfig, SCHEDULER_CONFIG);
    row.and_then(|row| serde_json::from_value(row.value.clone()).ok()).unwrap_or_default()
}

fn now() -> Timestamp {
    Timestamp(stead_sys::clock::unix_nanos())
}
