//! The routes `/v1/operations…`.

use std::time::Duration;

use stead_feature::calls::within;
use stead_feature::{Route, Store, fail, respond, routes};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Level::Read;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text::excerpt;
use stead_view::DataOperation;
use tokio::sync::oneshot;

use super::{CancelRequest, Engine, Running};
use crate::{Cause, Lease};

/// Time for a cancellation to be journaled.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) const ALL: &[Route<Engine>] = routes! { |cx: Engine, r|
    Get "operations", Operator(Read), Leader => respond(&list(cx, &cx.store()?));
    Put "operations/cancel", Management, Leader => respond(&cx.cancel(r.param("id")).await?);
};

fn list(cx: &Engine, store: &Store) -> Vec<DataOperation> {
    let mut all: Vec<_> = cx.running.borrow().values().map(|it| it.status.clone()).collect();
    for lease in Lease::all(&store.0.state()) {
        let known = all.iter().position(|it| it.id == lease.id).map(|at| all.remove(at));
        let mut status = known.unwrap_or_default();
        if status.phase.is_empty() {
            "resuming".clone_into(&mut status.phase);
        }
        status.jobs = lease.jobs.iter().map(|it| format!("{}/{}", it.namespace, it.id)).collect();
        status.volumes = lease.volumes.into_iter().map(|it| it.name).collect();
        (status.id, status.kind) = (lease.id, lease.kind);
        all.insert(0, status);
    }
    all
}

impl Engine {
    /// Cancels the operation whose ID starts with `prefix`. Returns once that is journaled.
    pub async fn cancel(&self, prefix: &str) -> NodeApiResult<DataOperation> {
        self.cancel_with(prefix, Cause::Cancelled).await
    }

    /// Like [`Self::cancel`], with the `cause` that the operation reports.
    #[doc(hidden)]
    pub async fn cancel_with(&self, prefix: &str, cause: Cause) -> NodeApiResult<DataOperation> {
        let matches = |it: &&Running| !prefix.is_empty() && it.status.id.starts_with(prefix);
        let found: Vec<Running> = self.running.borrow().values().filter(matches).cloned().collect();
        let [Running { status, cancel }] = found.as_slice() else {
            let text = format!(
                "{} running operations have the ID prefix `{}`",
                found.len(),
                excerpt(prefix)
            );
            return Err(Error::not_found(text).hint("see `stead operation list`").into());
        };
        let (request, response) = oneshot::channel();
        let cancelled = async {
            cancel.send(CancelRequest { response: request, cause }).await.ok()?;
            response.await.ok()
        };
        let DataOperation { id, kind, phase, error, .. } = status;
        let late = format!("failed to journal the cancellation of {kind} {id:.8} in time");
        let cancelled = within(CANCEL_TIMEOUT, late, cancelled).await?;
        cancelled.ok_or_else(|| {
            let separator = if error.is_empty() { "" } else { ": " };
            let text = format!("{kind} {id:.8} must first finish {phase}{separator}{error}");
            fail(ErrorKind::Conflict, text)
        })
    }
}
