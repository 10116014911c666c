//! Backups, image updates, alerts and moves of data.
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
mod moves;
mod update;
mod volumes;

use std::ops::Deref;
use std::sync::Arc;

use futures::FutureExt as _;
use stead_http::feature_api::{FeatureRequest, FeatureResponse, JobOrigin};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, NodeId};

use super::features::{Context, Store, calls, decode, fail, respond, unknown_route};

/// The backups, image updates and alerts of one agent.
pub(super) struct Maintenance {
    cx: Arc<Context>,
    backups: backup::Backups,
    volumes: volumes::Volumes,
    updates: update::Updates,
    alerts: alert::Alerts,
    moves: moves::Moves,
}

impl std::fmt::Debug for Maintenance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Maintenance").finish_non_exhaustive()
    }
}

impl Deref for Maintenance {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Maintenance {
    pub(super) fn new(cx: &Arc<Context>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(cx),
            backups: backup::Backups::default(),
            volumes: volumes::Volumes::default(),
            updates: update::Updates::default(),
            alerts: alert::Alerts::default(),
            moves: moves::Moves::default(),
        })
    }

    /// Starts the work of this agent.
    pub(super) fn start(self: &Arc<Self>) {
        let cx = Arc::clone(self);
        self.spawn("maintenance", async move {
            tokio::join!(volumes::recover(&cx), alert::watch_quorum(&cx));
        });
        self.while_leading("backups", self, |cx, store| backup::lead(cx, store).boxed());
        self.while_leading("image updates", self, |cx, store| update::lead(cx, store).boxed());
        self.while_leading("alerts", self, |cx, store| alert::lead(cx, store).boxed());
        self.while_leading("moves", self, |cx, store| moves::lead(cx, store).boxed());
    }

    /// Gives `job` the image digests that updates have recorded.
    pub(super) fn pin_images(
        self: &Arc<Self>,
        job: &mut Job,
        origin: JobOrigin,
    ) -> Result<Vec<String>, Vec<String>> {
        update::pin_images(self, job, origin)
    }

    /// Dispatches a request by its path. `stead_http`'s route table has the permissions.
    pub(super) async fn serve(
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
            (Some("moves"), _) => moves::serve(self, request).boxed().await,
            (Some("client"), Some("moves")) => moves::serve_node(self, request).boxed().await,
            _ => Err(unknown_route(&request)),
        }
    }
}

/// Names the data that moves have on a node, apart from the volumes that it reports.
pub(super) fn moved_data(store: &Store, node: &NodeId) -> NodeApiResult<Vec<String>> {
    moves::data_on(store, node)
}

/// Describes the work in progress that a new version of the job would disturb, if there is any.
pub(super) fn activity(store: &Store, job: &JobKey) -> NodeApiResult<Option<&'static str>> {
    if update::is_updating(store, job)? {
        return Ok(Some("an image update of the job is in progress"));
    }
    Ok(moves::is_moving(store, job)?.then_some("the job is moving to another node"))
}
