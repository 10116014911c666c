//! Backups, image updates and alerts.
//!
//! ```text
//! CLI, UI ──▶ leader: backup, update, alert ──`PUT /v1/client/…`──▶ node: volumes ──▶ worker process
//!                │
//!                └── store: settings and records, as encrypted variables
//! ```
//!
//! The leader schedules and records all work, so each backup, update and alert happens once per
//! cluster. Nodes act only on its requests. A feature that is not configured waits for a change
//! of the state, and has no timer, thread or process.

mod alert;
mod backup;
mod calls;
mod store;
mod update;
mod volumes;

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use stead_client::ClientEndpoint;
use stead_http::feature_api::{FeatureRequest, FeatureResponse, JobOrigin, MaintenanceApi};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_http::{Forwarder, Router};
use stead_model::Job;
use stead_server::Server;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::TaskSet;

use self::store::Store;
use super::config::Config;
use super::features::decode;
use super::reload::Reloader;

/// The backups, image updates and alerts of one agent.
pub(crate) struct Maintenance {
    /// The configuration with which the agent started.
    config: Config,
    server: Option<Server>,
    node: Option<ClientEndpoint>,
    /// Reaches other agents, if RPC is enabled.
    others: Option<Arc<dyn Forwarder>>,
    tasks: TaskSet,
    /// The agent's API while it runs. The router refers to this value, so the end of the run clears it.
    routes: Mutex<Option<Router>>,
    backups: backup::Backups,
    volumes: volumes::Volumes,
    updates: update::Updates,
    alerts: alert::Alerts,
}

impl fmt::Debug for Maintenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Maintenance").finish_non_exhaustive()
    }
}

impl Maintenance {
    pub(super) fn new(
        config: &Config,
        server: Option<&Server>,
        reloader: &Reloader,
        others: Option<Arc<dyn Forwarder>>,
        tasks: &TaskSet,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: config.clone(),
            server: server.cloned(),
            node: reloader.node.clone(),
            others,
            tasks: tasks.clone(),
            routes: Mutex::default(),
            backups: backup::Backups::default(),
            volumes: volumes::Volumes::default(),
            updates: update::Updates::default(),
            alerts: alert::Alerts::default(),
        })
    }

    /// Starts the work of this agent, which calls its own API through `routes`.
    pub(super) fn start(self: &Arc<Self>, routes: Router) {
        *self.routes.lock().unwrap_or_else(PoisonError::into_inner) = Some(routes);
        let (cx, stop) = (Arc::clone(self), self.tasks.stop_token());
        self.tasks.spawn("maintenance", async move {
            let work = async { tokio::join!(volumes::recover(&cx), alert::watch_quorum(&cx)) };
            stop.run_until_cancelled(work).await;
            stop.cancelled().await;
            cx.routes.lock().unwrap_or_else(PoisonError::into_inner).take();
        });
        self.while_leading("backups", |cx, store| backup::lead(cx, store).boxed());
        self.while_leading("image updates", |cx, store| update::lead(cx, store).boxed());
        self.while_leading("alerts", |cx, store| alert::lead(cx, store).boxed());
    }

    /// Runs `work` in each term in which this server leads, and drops it when the term ends.
    fn while_leading(self: &Arc<Self>, name: &str, work: LeaderWork) {
        let Some(server) = self.server.clone() else { return };
        let (cx, stop) = (Arc::clone(self), self.tasks.stop_token());
        let terms = async move {
            let (store, mut leadership) = (Store(server.clone()), server.raft().leadership());
            loop {
                let term = leadership.borrow_and_update().term();
                let changed = async { leadership.wait_for(|now| now.term() != term).await.is_ok() };
                tokio::select! {
                    is_running = changed => if !is_running { return },
                    () = async { work(&cx, &store).await }, if term.is_some() => return,
                }
            }
        };
        self.tasks.spawn(name, async move {
            stop.run_until_cancelled(terms).await;
        });
    }

    /// Returns the variables, for a request that the route table sends to the leader.
    fn store(&self) -> NodeApiResult<Store> {
        let server = self.server.clone();
        server.map(Store).ok_or_else(|| fail(ErrorKind::Unavailable, "server is not enabled"))
    }

    /// Returns the client, for a request that the route table sends to a node.
    fn node(&self) -> NodeApiResult<&ClientEndpoint> {
        self.node.as_ref().ok_or_else(|| fail(ErrorKind::Unavailable, "client is not enabled"))
    }

    /// Dispatches a request by its path. `stead_http`'s route table has the permissions.
    async fn serve(
        self: &Arc<Self>,
        request: FeatureRequest<'_>,
    ) -> NodeApiResult<FeatureResponse> {
        let mut segments = request.path.split('/');
        match (segments.next(), segments.next()) {
            (Some("backup"), _) => backup::serve(self, request).boxed().await,
            (Some("client"), Some("backup")) => volumes::serve(self, request),
            (Some("updates"), _) | (Some("client"), Some("updates")) => {
                update::serve(self, request).boxed().await
            }
            (Some("alerts"), _) | (Some("client"), Some("alerts")) => {
                alert::serve(self, request).boxed().await
            }
            _ => Err(unknown_route(&request)),
        }
    }
}

/// An activity of the leader. It returns only when the agent stops.
type LeaderWork = for<'a> fn(&'a Arc<Maintenance>, &'a Store) -> BoxFuture<'a, ()>;

/// Serves the routes with an owned reference, so that a request can start a task.
#[derive(Debug)]
pub(crate) struct Api(pub Arc<Maintenance>);

impl MaintenanceApi for Api {
    fn pin_images(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        update::pin_images(&self.0, job, origin)
    }

    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>> {
        self.0.serve(request).boxed()
    }
}

fn fail(kind: ErrorKind, text: impl Into<String>) -> NodeApiError {
    NodeApiError { kind, text: text.into() }
}

fn unknown_route(request: &FeatureRequest<'_>) -> NodeApiError {
    fail(ErrorKind::NotFound, format!("unknown route `{}`", request.path))
}

/// Encodes a JSON response.
fn respond(value: &impl Serialize) -> NodeApiResult<FeatureResponse> {
    let value = serde_json::to_value(value);
    value
        .map(FeatureResponse::Json)
        .map_err(|cause| fail(ErrorKind::Internal, error::chain(&cause)))
}
