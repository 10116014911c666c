//! Moves as a feature of the agent.
//!
//! ```text
//! routes ──▶ plan (selection) ──▶ journal ──▶ run ──▶ copy, jobs, claims
//!                                                       │ relay, remote
//!                             source: node ──records──▶ leader ──records──▶ destination: node
//! ```
//!
//! The engine of `stead_operation` runs and journals the phases, so any leader can end a move.
//! The data travels over the connections that nodes have opened to the servers.

mod failover;
mod fence;
mod journal;
mod leader;
mod node;
mod protocol;
mod replica;
mod routes;
mod standby;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use stead_backup::feature::Backups;
use stead_feature::{Context, Feature, Route, Store, fail};
use stead_http::feature_api::JobOrigin;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::{Job, NodeId};
use stead_operation::phases::Phase as _;
use stead_state::State;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::CancellationToken;
use stead_update::feature::Updates;

use self::journal::{Journal, Step};

/// The moves of one agent.
#[derive(Debug)]
pub struct Moves {
    cx: Arc<Context>,
    grantor: fence::Grantor,
    departures: failover::departure::Attempts,
    /// Whether the last granted leases do not expire.
    is_unlimited: tokio::sync::watch::Sender<bool>,
    backups: Arc<Backups>,
    updates: Arc<Updates>,
    /// Held while a request checks and writes journals.
    requests: tokio::sync::Mutex<()>,
    /// Likewise for failovers, which must not wait while a move is planned on a lost node.
    failover_requests: tokio::sync::Mutex<()>,
    /// The moves that this leader drives, by ID. Never held across an await.
    live: Mutex<BTreeMap<String, Arc<Live>>>,
    sessions: node::Sessions,
    replicas: replica::node::Slots,
}

impl Deref for Moves {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Moves {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        self.spawn("fencing leases", fence::keep_leases(Arc::clone(&self)));
        self.spawn("cold start", fence::note_cold_start(Arc::clone(&self)));
        self.while_leading("standby", &self, |it, store| standby::lead(it, store).boxed());
        self.while_leading("failovers", &self, |it, store| failover::lead(it, store).boxed());
        self.while_leading("moves", &self, |it, store| leader::lead(it, store).boxed());
    }

    fn admit(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        if let Some(server) = self.server.as_ref().filter(|_| origin == JobOrigin::Reverted) {
            let claims = server.volume_claims(&job.key());
            leader::constraints::follow_data(&server.state(), &claims, job);
        }
        let errors = stead_model::standby::errors(job);
        if errors.is_empty() { Ok(Vec::new()) } else { Err(errors) }
    }

    fn warnings(&self, job: &Job, state: Option<&State>) -> Vec<String> {
        let voters = self
            .server
            .as_ref()
            .filter(|_| stead_model::standby::is_automatic(job))
            .map(|it| it.servers_health().iter().filter(|it| it.is_voter).count());
        standby::warnings::of(job, state, voters)
    }

    /// Names host paths, copies in progress, and kept copies.
    fn data_on(&self, store: &Store, node: &NodeId) -> NodeApiResult<Vec<String>> {
        let jobs = leader::claims::tied_to(&store.0.state(), node);
        let mut names: Vec<String> = jobs.iter().map(|job| format!("{job} (moved)")).collect();
        for Journal { view, step, source, target, .. } in Journal::list(store)? {
            if (source == *node && step != Step::Done) || (target == *node && step.is_active()) {
                names.extend(view.volumes.iter().map(|name| format!("{name} (move {})", view.id)));
            }
        }
        names.extend(standby::duty::copies_on(&store.0.state(), node));
        Ok(names)
    }
}

impl Moves {
    pub fn new(cx: &Arc<Context>, backups: &Arc<Backups>, updates: &Arc<Updates>) -> Self {
        Self {
            cx: Arc::clone(cx),
            grantor: fence::Grantor::default(),
            departures: Mutex::default(),
            is_unlimited: tokio::sync::watch::Sender::default(),
            backups: Arc::clone(backups),
            updates: Arc::clone(updates),
            requests: tokio::sync::Mutex::default(),
            failover_requests: tokio::sync::Mutex::default(),
            live: Mutex::default(),
            sessions: node::Sessions::default(),
            replicas: replica::node::Slots::default(),
        }
    }

    /// Hands over the jobs with automatic failover, before the agent stops.
    #[doc(hidden)]
    pub async fn leave(&self) {
        fence::leave(self).boxed().await;
    }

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
    /// The step that the move has entered, which the journal may not have yet.
    step: tokio::sync::watch::Sender<Option<Step>>,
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
}

impl Live {
    fn update<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> T {
        change(&mut self.progress.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn conflict(text: impl Into<String>) -> NodeApiError {
    fail(ErrorKind::Conflict, text)
}
