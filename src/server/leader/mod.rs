//! ◇ Starts the loops when this server leads and stops them when it does not.

pub mod deployment_watcher;
pub mod drainer;
pub mod evals;
pub(crate) mod event_loop;
pub mod gc;
pub mod heartbeat;
pub(crate) mod key_rotation;
pub mod periodic;
pub mod triggers;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::{Index, JobKey};
use stead_state::{Intent, Restoration};
use stead_sys::error::Kind;
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::mpsc;

use self::event_loop::persevere;
use super::restore::Pause;
use super::{Server, worker};

/// How long the loops have to end when leadership is lost.
const GRACE: Duration = Duration::from_secs(5);

/// The mailboxes of the loops. They are gone with leadership.
#[derive(Debug)]
pub(crate) struct Loops {
    pub(crate) evals: mpsc::Sender<evals::runner::Event>,
    pub(crate) nodes: mpsc::Sender<heartbeat::runner::Event>,
    pub(crate) rollouts: mpsc::Sender<deployment_watcher::runner::Event>,
    pub(crate) drains: mpsc::Sender<()>,
    pub(crate) launches: mpsc::Sender<JobKey>,
    pub(crate) garbage: mpsc::Sender<()>,
    pub(crate) root_keys: mpsc::Sender<()>,
    pub(crate) flags: Arc<Flags>,
    pub(crate) reign: Reign,
}

/// When a leader took over: what was seen under another before is at most as new, unless the servers forgot it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reign {
    /// In which term of raft.
    pub term: u64,
    /// The state's index then.
    pub since: Index,
}

/// Spares loops from being woken for nothing.
#[derive(Debug, Default)]
pub(crate) struct Flags {
    /// Whether some node is drained.
    pub(crate) draining: AtomicBool,
    /// Whether the time of the next look for garbage is set.
    pub(crate) collecting: AtomicBool,
}

/// Follows who leads until it is told to stop.
pub(crate) async fn follow(server: Server, mut pauses: mpsc::Receiver<Pause>, stop: Stop) {
    let mut leadership = server.raft().leadership();
    let mut running: Option<(u64, Tasks)> = None;
    loop {
        let leads = leadership.borrow_and_update().term();
        // What the loops know is of their term: in the next one another may have led for a moment.
        if let Some((_, tasks)) = running.take_if(|(term, _)| Some(*term) != leads) {
            end(&server, &tasks).await;
        }
        if let (Some(term), None) = (leads, &running) {
            running = Some((term, start(&server, term, &stop)));
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            // Dropping it loses nothing: the next look sees the newest.
            changed = leadership.changed() => if changed.is_err() { break },
            Some(Pause { begun, over }) = pauses.recv() => {
                if let Some((_, tasks)) = running.take() {
                    end(&server, &tasks).await;
                }
                // Whoever asked may have gone; then it is over.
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
        end(&server, &tasks).await;
    }
}

fn start(server: &Server, term: u64, stop: &Stop) -> Tasks {
    let tasks = Tasks::new("leader", stop);
    let (evals, evals_in) = event_loop::mailbox();
    let (nodes, nodes_in) = event_loop::mailbox();
    let (rollouts, rollouts_in) = event_loop::mailbox();
    let (drains, drains_in) = mpsc::channel(1);
    let (launches, launches_in) = event_loop::mailbox();
    let (garbage, garbage_in) = mpsc::channel(1);
    let (root_keys, root_keys_in) = mpsc::channel(1);
    let flags = Arc::new(Flags::default());
    let loops = Loops {
        evals: evals.clone(),
        nodes: nodes.clone(),
        rollouts: rollouts.clone(),
        drains: drains.clone(),
        launches,
        garbage,
        root_keys,
        flags: Arc::clone(&flags),
        reign: Reign { term, since: server.state().index() },
    };
    // From here on every command tells the loops; what was there before they read from the state.
    server.set_loops(Some(Arc::new(loops)));
    let mut workers = Vec::new();
    for id in 0..server.inner.config.workers {
        let (deliver, delivered) = mpsc::channel(1);
        workers.push(deliver);
        let id = u64::try_from(id).unwrap_or(u64::MAX);
        let worker = worker::run(server.clone(), id, delivered, evals.clone(), tasks.stop_token());
        tasks.spawn("worker", worker);
    }
    let of_evals = evals::runner::Evals::new(server.clone(), tasks.clone(), workers);
    tasks.spawn("evals", evals::runner::run(of_evals, evals_in));
    tasks.spawn("nodes", heartbeat::runner::run(server.clone(), tasks.clone(), (nodes, nodes_in)));
    tasks.spawn(
        "deployments",
        deployment_watcher::runner::run(server.clone(), tasks.clone(), (rollouts, rollouts_in)),
    );
    tasks.spawn(
        "drains",
        drainer::runner::run(
            server.clone(),
            tasks.clone(),
            (drains, drains_in),
            Arc::clone(&flags),
        ),
    );
    tasks.spawn("periodic", periodic::runner::run(server.clone(), tasks.clone(), launches_in));
    tasks.spawn("garbage", gc::runner::run(server.clone(), tasks.clone(), garbage_in, flags));
    tasks.spawn(
        "root keys",
        key_rotation::runner::run(server.clone(), root_keys_in, tasks.stop_token()),
    );
    tasks.spawn("cluster", name_cluster(server.clone(), tasks.stop_token()));
    tasks.spawn("restoration", forget_restoration(server.clone()));
    tracing::info!("this server leads");
    tasks
}

/// A new cluster gets its identity and its settings from its first leader.
async fn name_cluster(server: Server, stop: Stop) {
    if server.state().cluster_id().is_some() {
        return;
    }
    if let Some(config) = &server.inner.config.scheduler {
        let set = || server.set_scheduler_config(config, Some(0));
        match persevere(&stop, set).await {
            // The next leader does it: the cluster has no name yet.
            Err(error) if error.may_pass() => return,
            // An earlier one has done it.
            Err(error) if error.kind() == Kind::Conflict => {}
            Err(error) => tracing::warn!(%error, "`default_scheduler_config` has no effect"),
            Ok(_) => {}
        }
    }
    if let Err(error) = server.propose(Intent::SetClusterId(stead_sys::ids::uuid())).await {
        tracing::warn!(%error, "the cluster could not be named");
    }
}

/// One that an earlier leader did not bring to its end leaves nothing.
async fn forget_restoration(server: Server) {
    if !server.state().is_restoring() {
        return;
    }
    tracing::warn!("a snapshot was not restored to its end; the state is as it was before");
    if let Err(error) = server.propose(Intent::Restore(Restoration::Forget)).await {
        tracing::warn!(%error, "what came of a snapshot could not be forgotten");
    }
}

async fn end(server: &Server, tasks: &Tasks) {
    server.set_loops(None);
    if !tasks.shutdown(GRACE).await {
        tracing::warn!("the leader's loops did not end in time");
    }
    tracing::info!("this server leads no longer");
}
