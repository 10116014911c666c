//! `/v1/projects` and `/v1/project/…`, which [`stead_compose::record`] describes.

use std::sync::Arc;

use futures::future::BoxFuture;
use stead_compose::record::Applied;
use stead_feature::{Route, fail, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Capability::{
    AllocLifecycle, DeregisterJob, HostVolumeDelete, HostVolumeWrite, ListJobs, PlanJob, PurgeJob,
    ReadJob, RegisterJob, RevertJob, SubmitJob,
};
use stead_model::acl::Permission;
use stead_sys::error::ErrorKind;

use crate::session::Session;
use crate::{Projects, control, delete, read, user_namespace};

pub(crate) const ALL: &[Route<Projects>] = routes! { |cx: Projects, r|
    Get "projects", Namespace(&[ListJobs, ReadJob]), State
        => respond(&read::summaries(&cx.cx.store()?, &|it| r.includes_namespace(it))?);
    Get "projects/user-namespaces", Namespace(&[ReadJob]), State
        => respond(&user_namespace::support(&cx.cx.store()?.0.state(), r.param("node")));
    Get "project/*/versions", Namespace(&[ReadJob]), State
        => respond(&read::versions(&Session::new(cx, &r)?)?);
    Get "project/*/access", Namespace(&[SubmitJob, RegisterJob, PlanJob]), State
        => respond(&read::access(&Session::new(cx, &r)?, &r)?);
    Put "project/*/stop", Namespace(&[SubmitJob, PurgeJob, DeregisterJob]), Leader
        => change(cx, r, Change::Stop).await;
    Put "project/*/start", Namespace(&[SubmitJob, RevertJob]), Leader
        => change(cx, r, Change::Start).await;
    Put "project/*/restart", Namespace(&[AllocLifecycle]), Leader
        => change(cx, r, Change::Restart).await;
    Put "project/*/down", Namespace(&[SubmitJob, PurgeJob]), Leader
        => change(cx, r, down(&r)?).await;
    Get "project/*", Namespace(&[ReadJob]), State
        => respond(&read::view(&Session::new(cx, &r)?, &r)?);
    Delete "project/*", Namespace(&[SubmitJob, PurgeJob]), Leader
        => change(cx, r, Change::Delete { trashes_volumes: trashes_volumes(&r)? }).await;
};

enum Change {
    Stop,
    Start,
    Restart,
    Down { copied: Option<u64>, forgets_exposure: bool },
    Delete { trashes_volumes: bool },
}

impl Change {
    async fn run(self, session: &Session) -> NodeApiResult<Applied> {
        match self {
            Self::Stop => Box::pin(control::stop(session)).await,
            Self::Start => Box::pin(control::start(session)).await,
            Self::Restart => Box::pin(control::restart(session)).await,
            Self::Down { copied, forgets_exposure } => {
                Box::pin(delete::down(session, copied, forgets_exposure)).await
            }
            Self::Delete { trashes_volumes } => {
                Box::pin(delete::delete(session, trashes_volumes)).await
            }
        }
    }
}

fn down(request: &FeatureRequest<'_>) -> NodeApiResult<Change> {
    let text = Some(request.param("delete_version")).filter(|it| !it.is_empty());
    let invalid = |_| fail(ErrorKind::Invalid, "invalid `delete_version`: expected a number");
    let copied = text.map(str::parse).transpose().map_err(invalid)?;
    Ok(Change::Down { copied, forgets_exposure: request.param("forget_exposure") == "true" })
}

fn trashes_volumes(request: &FeatureRequest<'_>) -> NodeApiResult<bool> {
    let namespace = crate::session::namespace(request);
    let permission = Permission::In(namespace, &[HostVolumeDelete, HostVolumeWrite]);
    match request.param("volumes") {
        "" | "keep" => Ok(false),
        "trash" if request.allows(permission) => Ok(true),
        "trash" => Err(fail(ErrorKind::Denied, "the token is not allowed to delete volumes")),
        _ => Err(fail(ErrorKind::Invalid, "invalid `volumes`: expected `keep` or `trash`")),
    }
}

async fn change(
    projects: &Arc<Projects>,
    request: FeatureRequest<'_>,
    change: Change,
) -> NodeApiResult<FeatureResponse> {
    let session = Session::new(projects, &request)?;
    projects.detach(Box::pin(async move { respond(&change.run(&session).await?) })).await
}

impl Projects {
    /// Runs a change in a task, which outlives the request, but not this server's leadership.
    #[doc(hidden)]
    pub async fn detach(
        &self,
        change: BoxFuture<'static, NodeApiResult<FeatureResponse>>,
    ) -> NodeApiResult<FeatureResponse> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let mut leadership = self.cx.server()?.raft().leadership();
        let term = leadership.borrow_and_update().term();
        self.cx.spawn("project-change", async move {
            let deposed = async {
                leadership.wait_for(|now| term.is_some() && now.term() != term).await.is_ok()
            };
            tokio::select! {
                biased;
                _ = deposed => {}
                result = change => drop(sender.send(result)),
            }
        });
        let text = "the leader stopped during the change; hint: check the project, and try again";
        receiver.await.map_err(|_| fail(ErrorKind::Unavailable, text))?
    }
}
