//! Collects the facts from the state and the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use stead_feature::{Context, fail};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use stead_view::reach::AppReach;

use super::Reach;
use crate::report::{self, Scope, code};
use crate::subject::{self, Facts, Subject};

const MAX_TASKS: usize = 10_000;
const NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// Lists the apps of the request's namespace, or only the one in `?job=`.
pub(super) async fn list(
    reach: &Reach,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<Vec<AppReach>> {
    let _turn = reach.listing.lock().await;
    let failed = |error: std::io::Error| fail(ErrorKind::Internal, error.to_string());
    let state = reach.cx.server()?.state();
    let snapshot = Arc::clone(&state);
    let subjects =
        blocking(move || Ok(subject::all(&snapshot, MAX_TASKS))).await.map_err(failed)?;
    let mut subjects = subjects.ok_or_else(|| {
        let text = format!("failed to list the reach: the cluster has over {MAX_TASKS} tasks");
        fail(ErrorKind::Conflict, text)
    })?;
    let scope = scope(&subjects, request, reach.has_acls);
    if scope.apps.is_empty() {
        return Ok(Vec::new());
    }
    let mut by_node: BTreeMap<String, Vec<&mut Subject>> = BTreeMap::new();
    for subject in &mut subjects {
        by_node.entry(subject.alloc.node_id.to_string()).or_default().push(subject);
    }
    let mut queries = Vec::new();
    for own in by_node.into_values() {
        queries.push(Box::pin(query(&reach.cx, own)));
    }
    join_all(queries).await;
    subjects.iter_mut().for_each(subject::name_csi_volumes);
    let routes = reach.ingress.as_ref().map(|it| it.private_routes(&state)).unwrap_or_default();
    blocking(move || Ok(report::build(&state, &subjects, &routes, &scope))).await.map_err(failed)
}

fn scope(subjects: &[Subject], request: &FeatureRequest<'_>, has_acls: bool) -> Scope {
    let (job, apps) = (request.param("job"), subjects.iter().map(|it| &it.app));
    let visible = apps.clone().map(|it| &it.namespace).filter(|it| request.can_see(it));
    let apps = apps
        .filter(|it| request.includes_namespace(&it.namespace) && (job.is_empty() || it.id == job));
    Scope { apps: apps.cloned().collect(), visible: visible.cloned().collect(), has_acls }
}

/// Replaces the facts of one node's tasks with the node's.
async fn query(cx: &Context, subjects: Vec<&mut Subject>) {
    let Some(node) = subjects.first().and_then(|it| it.node.clone()) else { return };
    let facts: Vec<_> = subjects.iter().map(|it| &it.facts).collect();
    let call = cx.put_node::<Vec<Facts>>(&node, "client/reach", &facts);
    let all = tokio::time::timeout(NODE_TIMEOUT, call).await.ok().and_then(Result::ok);
    let mut all = all.unwrap_or_default().into_iter();
    for subject in subjects {
        match all.next() {
            Some(facts) => subject.facts = facts,
            None => subject.facts.gaps.push(format!(
                "node {} did not respond, or runs an older release",
                code(&node.name)
            )),
        }
    }
}
