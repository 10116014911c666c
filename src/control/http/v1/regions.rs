//! `/v1/regions`, `/v1/operator/regions`, and the part of `/v1/agent/join` that federates.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Request;
use axum::response::IntoResponse as _;
use serde::Deserialize;
use stead_model::acl::{Permission, Secret};
use stead_sys::error::ErrorKind;

use super::raft::RPC_DISABLED;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::forwarder::Destination;
use crate::query::{Query, unescape};
use crate::region_api::RegionApi;
use crate::response::{self, HandlerResult};

/// Time that a client-only agent waits for the servers' list before it reports only its own region.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of addresses in one request to federate.
const MAX_JOIN_ADDRESSES: usize = 16;

/// `GET /v1/regions`. As in Nomad, it omits regions without a live server. `?all` includes them.
pub(crate) async fn list(cx: &Context, query: &Query, request: &Request<Bytes>) -> HandlerResult {
    if cx.server.is_none() {
        let forwarded = cx.forward(Destination::Servers, request.clone().map(Body::from));
        if let Ok(Ok(response)) = tokio::time::timeout(SERVERS_TIMEOUT, forwarded).await {
            return Ok(response);
        }
    }
    let mut names = match cx.regions() {
        Some(regions) if query.flag("all", false)? => regions.known(),
        Some(regions) => regions.alive(),
        None => Vec::new(),
    };
    names.push(cx.facts.region());
    names.sort();
    response::plain(query, &names)
}

fn regions(cx: &Context) -> Result<&dyn RegionApi, HttpError> {
    cx.regions().ok_or_else(|| HttpError::standard(ErrorKind::Invalid, RPC_DISABLED))
}

/// `GET /v1/operator/regions` (not in Nomad).
pub(crate) fn status(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &regions(cx)?.status())
}

/// `DELETE /v1/operator/region/<name>` (not in Nomad).
pub(crate) async fn remove(cx: &Context, name: &str) -> HandlerResult {
    regions(cx)?.remove(&unescape(name)).await?;
    Ok(Body::empty().into_response())
}

/// Optional body of `PUT /v1/agent/join`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JoinRequest {
    join_token: Secret,
}

/// Returns the join token of a request. It makes this cluster trust another CA, so the caller needs
/// a management token.
pub(super) fn join_token(query: &Query, body: &Bytes) -> Result<Option<Secret>, HttpError> {
    // Nomad ignores the body.
    let JoinRequest { join_token } = body::decode_small(body).unwrap_or_default();
    if join_token.reveal().is_empty() {
        return Ok(None);
    }
    query.require(Permission::Management).map(|()| Some(join_token))
}

/// Federates with the region at each address. Returns the number of successes, and the errors.
pub(super) async fn federate(
    cx: &Context,
    addresses: &[String],
    join_token: Option<&Secret>,
) -> (usize, Vec<String>) {
    let Some(regions) = cx.regions() else {
        let text = if cx.server.is_some() { RPC_DISABLED } else { "this agent is not a server" };
        return (0, vec![text.to_owned()]);
    };
    if addresses.len() > MAX_JOIN_ADDRESSES {
        return (0, vec![format!("too many addresses; the limit is {MAX_JOIN_ADDRESSES}")]);
    }
    let mut errors = Vec::new();
    for address in addresses {
        let joined = regions.join(address, join_token.map(Secret::reveal)).await;
        errors.extend(joined.err().map(|error| error.text));
    }
    (addresses.len() - errors.len(), errors)
}
