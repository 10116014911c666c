//! Decides whether a request for metrics needs a token. Metrics name every job and task.

use axum::http::Request;
use stead_model::acl::Denied;

use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::auth;
use crate::middleware::peer_cred::{ConnAddrs, is_relayed};

/// Fails if the request has no token and comes from another host, unless metrics are public.
/// Authorization has already rejected an invalid token.
pub(super) fn check<T>(cx: &Context, request: &Request<T>) -> Result<(), HttpError> {
    let has_token = auth::token(request.headers()).is_some();
    if has_token || cx.acl().is_none() || cx.facts.has_public_metrics() || is_local(cx, request) {
        return Ok(());
    }
    let reason = "metrics need a token when requested from another host; pass any valid token, or \
                  set `telemetry { public_metrics = true }`";
    Err(HttpError::denied(&Denied(reason.to_owned())))
}

fn is_local<T>(cx: &Context, request: &Request<T>) -> bool {
    // A request without addresses arrived on a unix socket.
    let peer = request.extensions().get::<ConnAddrs>().map(|it| it.address().to_canonical());
    !is_relayed(request)
        && peer.is_none_or(|peer| peer.is_loopback() || cx.facts.is_local_peer(peer))
}
