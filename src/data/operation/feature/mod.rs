//! The engine as a feature of the agent. Other features pass it their operations.

mod leader;
mod routes;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use stead_alert::feature::Alerts;
use stead_feature::{Context, Feature, Route, Store};
use stead_http::node_api::NodeApiResult;
use stead_model::JobKey;
use stead_view::DataOperation;
use tokio::sync::{Mutex, mpsc, oneshot, watch};

#[doc(hidden)]
pub use self::leader::holds;
pub use self::leader::{Request, drive_all, drive_on, jobs, load};
use crate::phases::Phase;
use crate::{Cause, Lease};

/// The journal and the effects of one operation. Each `store` passes the operation's lease.
pub trait Operation: Send + Sync {
    type Phase: Phase;

    /// Returns the jobs and volumes to lock. [`Engine::extend`] adds those that a phase finds.
    fn lease(&self) -> Lease;

    fn phase(&self) -> Self::Phase;

    /// Returns whether the jobs are down until the operation ends. It then waits neither for a backup
    /// nor for operations on other jobs.
    fn is_urgent(&self) -> bool {
        false
    }

    /// Returns whether the current phase needs the lease that its rule names. Without the lease, the
    /// phase must itself notice a change of its jobs.
    fn needs_lease(&self) -> bool {
        true
    }

    /// Returns whether the jobs that are still held must not start when the lease is released.
    fn leaves_jobs_stopped(&self) -> bool {
        false
    }

    /// Performs the current phase, and returns the next one, or `None` in the last. The future may
    /// be dropped at any point. An error of the kind `Unavailable` counts as transient.
    fn perform(
        &mut self,
        store: &Store,
    ) -> impl Future<Output = NodeApiResult<Option<Self::Phase>>> + Send;

    /// Changes the phase in memory. `cause` is set if the current phase did not succeed.
    fn enter(&mut self, phase: Self::Phase, cause: Option<Cause>);

    /// Writes the journal.
    fn save(&self, store: &Store) -> impl Future<Output = NodeApiResult<()>> + Send;
}

#[derive(Debug)]
struct CancelRequest {
    /// Receives the operation's status once the cancellation is journaled. Dropping it is a refusal.
    response: oneshot::Sender<DataOperation>,
    cause: Cause,
}

/// An operation that this leader runs.
#[derive(Debug, Clone)]
struct Running {
    status: DataOperation,
    cancel: mpsc::Sender<CancelRequest>,
}

/// The operations of one agent.
#[derive(Debug)]
pub struct Engine {
    cx: Arc<Context>,
    alerts: Arc<Alerts>,
    /// Held while a lease is acquired, and during a backup. Its queue orders those that wait.
    turn: Mutex<()>,
    /// Held from the admission of a lease until it is stored.
    admitting: Mutex<()>,
    /// The leases of the urgent operations that did not wait for the holder of `turn`, by ID.
    overtaking: Mutex<BTreeMap<String, Lease>>,
    /// By ID.
    running: watch::Sender<BTreeMap<String, Running>>,
}

impl Deref for Engine {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Engine {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        self.while_leading("leases", &self, |it, store| Box::pin(it.release_orphans(store)));
    }

    fn activity(&self, store: &Store, job: &JobKey) -> NodeApiResult<Option<&'static str>> {
        let lease = Lease::of_job(&store.0.state(), job);
        Ok(lease.map(|_| "a restore, a change, a move or a failover of the job is in progress"))
    }
}

impl Engine {
    pub fn new(cx: &Arc<Context>, alerts: &Arc<Alerts>) -> Self {
        let (cx, alerts) = (Arc::clone(cx), Arc::clone(alerts));
        Self {
            cx,
            alerts,
            turn: Mutex::default(),
            admitting: Mutex::default(),
            overtaking: Mutex::default(),
            running: watch::Sender::default(),
        }
    }

    pub fn alerts(&self) -> &Alerts {
        &self.alerts
    }

    /// Returns the status of an operation that this leader runs.
    pub fn status(&self, id: &str) -> Option<DataOperation> {
        self.running.borrow().get(id).map(|it| it.status.clone())
    }

    /// Waits until an operation is stuck, and returns its last error.
    pub async fn stuck(&self, id: &str) -> String {
        let mut running = self.running.subscribe();
        let all = running.wait_for(|all| all.get(id).is_some_and(|it| it.status.stuck)).await;
        all.ok().and_then(|all| Some(all.get(id)?.status.error.clone())).unwrap_or_default()
    }
}
