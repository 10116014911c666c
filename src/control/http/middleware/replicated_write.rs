//! Decides where a write to a replicated type of object happens, in a region that replicates from
//! the authoritative one.
//!
//! | object | caller's token | write |
//! |---|---|---|
//! | local, or a new token that is not global | any | here |
//! | a copy, or new | not one of this region's own | in the authoritative region |
//! | a copy, or a new global token | this region's own | refused |
//! | any other new object | this region's own | here |
//!
//! The region's own operator can therefore manage its access without the authoritative region.

use axum::body::Bytes;
use axum::http::{HeaderName, HeaderValue, Method, Request};
use stead_sys::error::ErrorKind;

use super::permissions::RouteAuth;
use super::{auth, region};
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::unescape;
use crate::region_api::{Origin, RegionApi, Replicable};
use crate::response::HandlerResult;

/// Marks a write that a region has passed to its authoritative region.
const PASSED_ON: HeaderName = HeaderName::from_static("x-stead-authoritative");

stead_api_client::views! { "PascalCase"
    /// The fields of a request's body that identify its object.
    struct Fields { name: String, id as "ID": String, global: bool }
}

/// A write that this region must not perform itself.
#[derive(Debug)]
pub(crate) struct ForeignWrite<'a> {
    regions: &'a dyn RegionApi,
    authority: String,
    has_local_token: bool,
}

/// Returns `None` for a request that this region serves. Runs on the leader.
pub(crate) fn classify<'a>(
    cx: &'a Context,
    request: &Request<Bytes>,
    pattern: &str,
    route: &RouteAuth,
) -> Option<ForeignWrite<'a>> {
    let is_candidate = ["acl/", "namespace", "node/pool"].iter().any(|it| pattern.starts_with(it));
    let regions = cx.regions().filter(|_| is_candidate && request.method() != Method::GET)?;
    let authority = regions.authority()?;
    let fields: Fields = body::decode_small(request.body()).unwrap_or_default();
    let id = unescape(&route.id);
    let object = match pattern {
        "namespace" | "namespaces" => Replicable::Namespace(&fields.name),
        "namespace/*" => Replicable::Namespace(&id),
        "node/pools" => Replicable::NodePool(&fields.name),
        "node/pool/*" => Replicable::NodePool(&id),
        "acl/policy/*" => Replicable::Policy(&id),
        "acl/role" => Replicable::Role(&fields.id),
        "acl/role/*" => Replicable::Role(&id),
        "acl/token" | "acl/token/*" => Replicable::Token(&id),
        _ => return None,
    };
    let is_token_put = matches!(object, Replicable::Token(_)) && request.method() != Method::DELETE;
    let needs_authority = match regions.origin(object) {
        Origin::Local => return None,
        Origin::Missing if is_token_put && !fields.global => return None,
        Origin::Missing => is_token_put,
        Origin::Replicated => true,
    };
    let has_local_token = has_local_token(cx, regions, request);
    (needs_authority || !has_local_token).then_some(ForeignWrite {
        regions,
        authority,
        has_local_token,
    })
}

impl ForeignWrite<'_> {
    /// Passes the write to the authoritative region, or refuses it.
    pub(crate) async fn redirect(
        self,
        cx: &Context,
        request: &Request<Bytes>,
        route: &RouteAuth,
    ) -> HandlerResult {
        let Self { regions, authority, has_local_token } = self;
        if !has_local_token {
            return pass_on(cx, regions, &authority, request).await;
        }
        auth::authorize(cx, request, request.body(), route).await?;
        let text = format!(
            "region {authority} is authoritative for global tokens and for the objects that this \
             region copies, and does not know the caller's token; hint: use a global management \
             token, or run the command on a server of region {authority}"
        );
        Err(HttpError::standard(ErrorKind::Conflict, text))
    }
}

/// Returns whether the caller has no token that the authoritative region could know.
fn has_local_token(cx: &Context, regions: &dyn RegionApi, request: &Request<Bytes>) -> bool {
    // A workload identity contains dots.
    let Some(secret) = auth::token(request.headers()).filter(|it| !it.contains('.')) else {
        return true;
    };
    let stored = cx.state().ok().and_then(|state| state.acl_token_of(secret).cloned());
    region::has_derived_token(cx, request.headers())
        || stored
            .is_some_and(|it| regions.origin(Replicable::Token(&it.accessor_id)) == Origin::Local)
}

/// Forwards the write, and waits for its copy, so that the caller can use the result here at once.
async fn pass_on(
    cx: &Context,
    regions: &dyn RegionApi,
    authority: &str,
    request: &Request<Bytes>,
) -> HandlerResult {
    let mut request = request.clone();
    if request.headers_mut().insert(PASSED_ON, HeaderValue::from_static("1")).is_some() {
        let text = format!(
            "another region treats this one as authoritative, but this one replicates from \
             {authority}; hint: set the same `server.authoritative_region` on all servers"
        );
        return Err(HttpError::standard(ErrorKind::Conflict, text));
    }
    let response = region::forward(cx, authority, &request).await?;
    let index =
        response.headers().get("x-nomad-index").and_then(|it| it.to_str().ok()?.parse().ok());
    if let Some(index) = index.filter(|_| response.status().is_success()) {
        regions.catch_up(index).await;
    }
    Ok(response)
}
