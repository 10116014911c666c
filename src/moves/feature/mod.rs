//! Moves data to another node, with the instances of jobs that use it.
//!
//! ```text
//! api ──▶ plan (selection) ──▶ journal ──▶ run ──▶ copy, jobs, claims
//!                                                    │ relay, remote
//!                          source: node ──records──▶ leader ──records──▶ destination: node
//! ```
//!
//! The leader drives each move and journals its steps, so any leader can end it. `journal` has the
//! steps. The data travels over the connections that nodes have opened to the servers.

mod api;
mod claims;
mod constraints;
mod copy;
mod jobs;
mod journal;
mod node;
mod plan;
mod protocol;
mod relay;
mod remote;
mod run;
mod selection;
mod users;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use stead_http::node_api::NodeApiResult;
use stead_model::{JobKey, NodeId};
use stead_sys::tasks::CancellationToken;

pub(super) use self::api::serve;
use self::journal::{Journal, Step};
pub(super) use self::node::{HOLD_PREFIX, serve as serve_node};
pub(super) use self::run::lead;
use super::Store;

/// Returns whether an unfinished move includes an instance of the job.
pub(super) fn is_moving(store: &Store, job: &JobKey) -> NodeApiResult<bool> {
    let mut active = Journal::list(store)?.into_iter().filter(|journal| journal.step.is_active());
    Ok(active.any(|journal| journal.instances.iter().any(|instance| instance.job == *job)))
}

/// Names the data that moves have on `node`, and that the node does not report as a volume: host paths,
/// copies in progress, and kept copies.
pub(super) fn data_on(store: &Store, node: &NodeId) -> NodeApiResult<Vec<String>> {
    let jobs = claims::tied_to(&store.0.state(), node);
    let mut names: Vec<String> = jobs.iter().map(|job| format!("{job} (moved)")).collect();
    for Journal { view, step, source, target, .. } in Journal::list(store)? {
        if (source == *node && step != Step::Done) || (target == *node && step.is_active()) {
            names.extend(view.volumes.iter().map(|name| format!("{name} (move {})", view.id)));
        }
    }
    Ok(names)
}

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// Held while a request checks and writes journals.
    requests: tokio::sync::Mutex<()>,
    /// The moves that this leader drives, by ID. Never held across an await.
    live: Mutex<BTreeMap<String, Arc<Live>>>,
    node: node::Sessions,
}

impl Moves {
    fn live(&self, id: &str) -> Arc<Live> {
        let mut live = self.live.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(live.entry(id.to_owned()).or_default())
    }

    fn forget(&self, id: &str) {
        self.live.lock().unwrap_or_else(PoisonError::into_inner).remove(id);
    }
}

/// The part of a move's state that is not journaled.
#[derive(Debug, Default)]
struct Live {
    cancel: CancellationToken,
    /// Whether this process accepted the request.
    is_requested: AtomicBool,
    /// Whether the move no longer waits for a node that was removed.
    is_abandoned: AtomicBool,
    /// Never held across an await.
    progress: Mutex<Progress>,
}

#[derive(Debug, Clone, Default)]
struct Progress {
    phase: String,
    done_bytes: u64,
    total_bytes: u64,
    /// Whether the step has failed and is being retried.
    is_waiting: bool,
}

impl Live {
    fn update<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> T {
        change(&mut self.progress.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
