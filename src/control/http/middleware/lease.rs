//! Refuses to restart or signal the tasks of a leased job. These requests go to a node, so the
//! leader's check of commands does not cover them. Runs after the authorization.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::Request;
use stead_model::acl::Capability;

use super::auth;
use super::permissions::{NamespaceSource, Requirement, RouteAuth};
use crate::context::Context;
use crate::error::HttpError;

/// Time after which a node that cannot reach the servers serves the request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn check(
    cx: &Context,
    request: &Request<Bytes>,
    route: &RouteAuth,
) -> Result<(), HttpError> {
    if !matches!(
        route.requirement,
        Requirement::Any(NamespaceSource::Alloc, [Capability::AllocLifecycle])
    ) {
        return Ok(());
    }
    if let Some(server) = &cx.server {
        return server.check_alloc_lease(&route.id.as_str().into()).map_err(Into::into);
    }
    // A server has checked it with the token. Root on the admin socket has no token for a query.
    if cx.acl().is_some() {
        return Ok(());
    }
    let query = Box::pin(auth::query_servers(cx, request, request.method()));
    let response = tokio::time::timeout(QUERY_TIMEOUT, query).await;
    response.ok().and_then(Result::err).filter(HttpError::is_conflict).map_or(Ok(()), Err)
}
