//! Changes as a feature of the agent.

mod leader;
mod routes;

use std::ops::Deref;
use std::sync::Arc;

use stead_backup::feature::Backups;
use stead_feature::{Context, Feature, Route, Store, fail};
use stead_http::feature_api::{JobOrigin, RISK_PREFIX};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, Node, NodeId};
use stead_plan::compare;
use stead_plan::risk::Origin;
use stead_project::Projects;
use stead_server::Server;
use stead_sys::error::ErrorKind;

use crate::{journal, review};

/// The changes of a cluster's apps.
#[derive(Debug)]
pub struct Changes {
    cx: Arc<Context>,
    pub(crate) backups: Arc<Backups>,
    pub projects: Arc<Projects>,
}

impl Deref for Changes {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Changes {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn start(self: Arc<Self>) {
        self.while_leading("changes", &self, |it, store| Box::pin(leader::lead(it, store)));
    }

    /// A job file keeps Nomad's behaviour, and gets its risks as warnings. This follows the hook of
    /// image updates, which pins the images.
    fn admit(&self, job: &mut Job, _origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        let Some(state) = self.server.as_ref().map(Server::state) else {
            return Ok(Vec::new());
        };
        let risks = state
            .job(&job.key())
            .map(|old| compare::risks(old, job, &review::facts(&state, job, Origin::JobFile)));
        Ok(risks.iter().flatten().map(|it| format!("{RISK_PREFIX}{it}")).collect())
    }

    fn activity(&self, store: &Store, job: &JobKey) -> NodeApiResult<Option<&'static str>> {
        let has_begun = journal::running(store, job)?.iter().any(|it| it.begun_at.is_some());
        Ok(has_begun.then_some("a change of the job is in progress"))
    }
}

impl Changes {
    pub fn new(cx: &Arc<Context>, backups: &Arc<Backups>, projects: &Arc<Projects>) -> Self {
        Self { cx: Arc::clone(cx), backups: Arc::clone(backups), projects: Arc::clone(projects) }
    }

    /// Returns the agent's instance.
    pub fn of(cx: &Context) -> NodeApiResult<Arc<Self>> {
        cx.features()?.find()
    }
}

pub(crate) fn node(store: &Store, id: &NodeId) -> NodeApiResult<Arc<Node>> {
    let node = store.0.state().node(id).cloned();
    node.ok_or_else(|| fail(ErrorKind::NotFound, format!("node {} no longer exists", id.short())))
}
