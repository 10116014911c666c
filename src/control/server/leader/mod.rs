//! Starts the leader's loops when this server gains leadership, and stops them when it loses it.

pub mod deployment_watcher;
pub mod drainer;
pub mod evals;
pub(crate) mod event_loop;
pub mod gc;
pub mod heartbeat;
pub(crate) mod key_rotation;
pub mod periodic;
mod rsa_keys;
pub mod triggers;
mod version_limit;
pub(crate) mod volume_watcher;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::{Index, JobKey};
use stead_state::{Operation, RestoreStep};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::mpsc;

use self::event_loop::retry;
use super::restore::Pause;
use super::worker_status::Workers;
use super::{Server, worker};

/// Time allowed for the loops to exit after leadership is lost.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Mailboxes of the loops, valid for one term.
#[derive(Debug)]
pub(crate) struct Loops {
    pub(crate) evals: mpsc::Sender<evals::runner::Event>,
    pub(crate) nodes: mpsc::Sender<heartbeat::runner::Event>,
    pub(crate) rollouts: mpsc::Sender<deployment_watcher::runner::Event>,
    pub(crate) drains: mpsc::Sender<()>,
    pub(crate) launches: mpsc::Sender<JobKey>,
    pub(crate) garbage: mpsc::Sender<()>,
    pub(crate) root_keys: mpsc::Sender<()>,
    pub(crate) flags: Arc<WakeFlags>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) workers: Workers,
}

/// The start of a leader's term. An index observed under an earlier leader is at most `since`,
/// unless the cluster lost state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderEpoch {
    /// The Raft term.
    pub term: u64,
    /// The state's index when the term began.
    pub since: Index,
}

/// Flags that avoid unnecessary wake-ups of idle loops.
#[derive(Debug, Default)]
pub(crate) struct WakeFlags {
    /// See [`Server::expect_handovers`].
    pub handovers:
        tokio::sync::watch::Sender<std::collections::BTreeSet<(stead_model::NodeId, JobKey)>>,
    /// Whether any node is draining.
    pub(crate) draining: AtomicBool,
    /// Whether the next garbage collection is already scheduled.
    pub(crate) collecting: AtomicBool,
}

/// Starts and stops the loops on leadership changes and pause requests, until `stop` is cancelled.
pub(crate) async fn watch_leadership(
    server: Server,
    mut pauses: mpsc::Receiver<Pause>,
    stop: CancellationToken,
) {
    let mut leadership = server.raft().leadership();
    let mut running: Option<(u64, TaskSet)> = None;
    loop {
        let leader_term = leadership.borrow_and_update().term();
        // The loops' memory is valid for one term only: another server may have led in between.
        if let Some((_, tasks)) = running.take_if(|(term, _)| Some(*term) != leader_term) {
            stop_loops(&server, &tasks).await;
        }
        if let (Some(term), None) = (leader_term, &running) {
            running = Some((term, start_loops(&server, term, &stop)));
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            // Cancel-safe: the next iteration reads the latest value.
            changed = leadership.changed() => if changed.is_err() { break },
            Some(Pause { begun, over }) = pauses.recv() => {
                if let Some((_, tasks)) = running.take() {
                    stop_loops(&server, &tasks).await;
                }
                // If the caller was cancelled, the pause ends immediately.
                let _gone = begun.send(()).is_err();
                tokio::select! {
                    biased;
                    () = stop.cancelled() => break,
                    _over = over => {}
                }
            }
        }
    }
    if let Some((_, tasks)) = running {
        stop_loops(&server, &tasks).await;
    }
}

fn start_loops(server: &Server, term: u64, stop: &CancellationToken) -> TaskSet {
    stead_sys::metrics::increment("nomad.raft.state.leader", &[]);
    crate::delays::take_over(&server.state());
    let tasks = TaskSet::new("leader", stop);
    let (evals, evals_in) = event_loop::mailbox();
    let (nodes, nodes_in) = event_loop::mailbox();
    let (rollouts, rollouts_in) = event_loop::mailbox();
    let (drains, drains_in) = mpsc::channel(1);
    let (launches, launches_in) = event_loop::mailbox();
    let (garbage, garbage_in) = mpsc::channel(1);
    let (root_keys, root_keys_in) = mpsc::channel(1);
    let flags = Arc::new(WakeFlags::default());
    let loops = Loops {
        evals: evals.clone(),
        nodes: nodes.clone(),
        rollouts: rollouts.clone(),
        drains: drains.clone(),
        launches,
        garbage,
        root_keys,
        flags: Arc::clone(&flags),
        epoch: LeaderEpoch { term, since: server.state().index() },
        workers: Workers::new(server.inner.config.workers),
    };
    // From here on every command notifies the loops. They read earlier changes from the state.
    server.set_loops(Some(Arc::new(loops)));
    let mut workers = Vec::new();
    for id in 0..server.inner.config.workers {
        let (deliver, delivered) = mpsc::channel(1);
        workers.push(deliver);
        let id = u64::try_from(id).unwrap_or(u64::MAX);
        let worker = worker::run(server.clone(), id, delivered, evals.clone(), tasks.stop_token());
        tasks.spawn("worker", worker);
    }
    let eval_loop = evals::runner::EvalLoop::new(server.clone(), tasks.clone(), workers);
    tasks.spawn("evals", evals::runner::run(eval_loop, evals_in));
    tasks.spawn("nodes", heartbeat::runner::run(server.clone(), tasks.clone(), nodes, nodes_in));
    tasks.spawn(
        "deployments",
        deployment_watcher::runner::run(server.clone(), tasks.clone(), rollouts, rollouts_in),
    );
    tasks.spawn(
        "drains",
        drainer::runner::run(server.clone(), tasks.clone(), drains, drains_in, Arc::clone(&flags)),
    );
    tasks.spawn("periodic", periodic::runner::run(server.clone(), tasks.clone(), launches_in));
    tasks.spawn("gc", gc::runner::run(server.clone(), tasks.clone(), garbage_in, flags));
    tasks.spawn(
        "root keys",
        key_rotation::runner::run(server.clone(), root_keys_in, tasks.stop_token()),
    );
    tasks.spawn("CSI volumes", volume_watcher::runner::run(server.clone(), tasks.clone()));
    tasks.spawn("image volumes", server.clone().collect_image_volumes(tasks.stop_token()));
    tasks.spawn("rsa keys", rsa_keys::run(server.clone(), tasks.stop_token()));
    tasks.spawn("cluster", init_cluster(server.clone(), tasks.stop_token()));
    version_limit::publish(server, &tasks);
    tasks.spawn("abort restore", abort_restore(server.clone()));
    tracing::info!("this server leads the cluster");
    tasks
}

/// Sets the cluster ID and the initial scheduler configuration of a new cluster.
async fn init_cluster(server: Server, stop: CancellationToken) {
    if server.state().cluster_id().is_some() {
        return;
    }
    if let Some(config) = &server.inner.config.scheduler {
        let set = || server.set_scheduler_config(config, Some(0));
        match retry(&stop, set).await {
            // The cluster ID is still unset, so the next leader retries.
            Err(error) if error.is_transient() => return,
            // An earlier leader already set it.
            Err(error) if error.kind() == ErrorKind::Conflict => {}
            Err(error) => tracing::warn!(%error, "failed to apply `default_scheduler_config`"),
            Ok(_) => {}
        }
    }
    if let Err(error) = server.propose(Operation::SetClusterId(stead_sys::ids::uuid())).await {
        tracing::warn!(%error, "failed to set the cluster ID");
    }
}

/// Discards a snapshot restore that an earlier leader left unfinished.
async fn abort_restore(server: Server) {
    if !server.state().is_restoring() {
        return;
    }
    tracing::warn!("discarding an incomplete snapshot restore; the state is unchanged");
    if let Err(error) = server.propose(Operation::Restore(RestoreStep::Forget)).await {
        tracing::warn!(%error, "failed to discard the incomplete snapshot restore");
    }
}

async fn stop_loops(server: &Server, tasks: &TaskSet) {
    server.set_loops(None);
    if !tasks.shutdown(SHUTDOWN_GRACE).await {
        tracing::warn!("leader loops did not stop in time");
    }
    tracing::info!("this server lost cluster leadership");
}
