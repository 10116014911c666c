//! Authentication and authorization. Runs before this agent handles a request or forwards it to a
//! node.
//!
//! ```text
//! caller ──▶ client-only agent ──authorization query──▶ server: returns the token's ACL
//!        ──▶ server: resolves the token; a follower queries the leader for an unknown token
//!        ──▶ server ──▶ node: already authorized
//! ```
//!
//! `permissions` and then `control` decide. Requests on a task's API socket are restricted to the
//! task's own resources even if ACLs are disabled.

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use stead_model::acl::{Acl, Denied, Permission};
use stead_model::{Timestamp, host_image};
use stead_sys::cluster_clock;
use stead_sys::error::ErrorKind;

use super::peer_cred::{ConnAddrs, is_relayed};
use super::permissions::{self, RequestParts, Requirement, RouteAuth};
use crate::context::Context;
use crate::control;
use crate::error::HttpError;
use crate::forwarder::{Destination, Hop};
use crate::image_api::PullRequest;
use crate::principal::Principal;
use crate::query::Query;
use crate::request::api_path;
use crate::response::{self, HandlerResult};

/// Marks a request from a task, also when it is forwarded. Setting it can only reduce a caller's
/// permissions.
pub(crate) const TASK_HEADER: HeaderName = HeaderName::from_static("x-stead-task");
/// Marks an authorization query: the server checks the request for the method in this header and
/// does not execute it.
const AUTHZ_QUERY: HeaderName = HeaderName::from_static("x-stead-whether");
/// Maximum size of a serialized ACL in the response to an authorization query.
const MAX_ACL_BYTES: usize = 16 * 1024 * 1024;

/// Returns the request's token. As in Nomad, it may be in `X-Nomad-Token` or a bearer
/// `Authorization` header.
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let bearer = text(header::AUTHORIZATION.as_str()).and_then(|text| {
        let (scheme, token) = text.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(token)
    });
    text("x-nomad-token").or(bearer).map(str::trim).filter(|token| !token.is_empty())
}

/// Authorizes a request and returns its query parameters with the caller attached.
pub(crate) async fn authorize<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    body: &Bytes,
    route: &RouteAuth,
) -> Result<Query, HttpError> {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let is_task = request.headers().contains_key(TASK_HEADER);
    if is_auth_deferred(route, &query) && !is_task {
        return Ok(query);
    }
    let hop = request.extensions().get::<Hop>().copied().unwrap_or_default();
    if hop == Hop::Node || (cx.acl().is_none() && !is_task) {
        return Ok(query.with_principal(Principal { acl: Acl::Everything, ..Principal::default() }));
    }
    let query = check_request(cx, request, request.method(), body, route).await?;
    if route.requirement == Requirement::PullImage {
        check_image_source(cx, &query, body)?;
    }
    Ok(query)
}

/// Requires a management token to pull from a path, which the node reads as root.
fn check_image_source(cx: &Context, query: &Query, body: &Bytes) -> Result<(), HttpError> {
    let request = crate::body::decode::<PullRequest>(body);
    let is_path = request.is_ok_and(|request| host_image::may_be_path(&request.reference));
    if !is_path || query.allows(Permission::Management) {
        return Ok(());
    }
    if cx.facts.safe_defaults() {
        return query.require(Permission::Management);
    }
    tracing::warn!(
        "image pull from a path will need a management token with `safe_defaults = true`"
    );
    Ok(())
}

/// Returns whether the caller is authenticated, regardless of permissions.
pub(crate) async fn is_authenticated(cx: &Context, request: &Request<()>) -> bool {
    let hop = request.extensions().get::<Hop>().copied().unwrap_or_default();
    if hop > Hop::First || cx.acl().is_none() {
        return true;
    }
    let Some(token) = token(request.headers()) else { return false };
    match (&cx.server, &cx.watch) {
        (Some(server), _) => matches!(server.access(Some(token)).await, Ok(Ok(_))),
        (None, Some(watch)) => {
            watch.state().access(Some(token), Timestamp(cluster_clock::now())).is_ok()
        }
        // Only servers can resolve tokens. This route accepts any valid one.
        (None, None) => remote_acl(cx, &Uri::from_static("/v1/regions"), token).await.is_ok(),
    }
}

/// Removes an invalid token from a login request, which then counts as anonymous. A user who logs
/// in often still has an expired token in the environment.
pub(crate) async fn drop_invalid_login_token(cx: &Context, request: &mut Request<()>) {
    const LOGIN_PATHS: [&str; 5] = [
        "acl/auth-methods",
        "acl/login",
        "acl/oidc/auth-url",
        "acl/oidc/complete-auth",
        "acl/token/onetime/exchange",
    ];
    let applies =
        LOGIN_PATHS.contains(&api_path(request.uri().path())) && token(request.headers()).is_some();
    if applies && !is_authenticated(cx, request).await {
        request.headers_mut().remove("x-nomad-token");
        request.headers_mut().remove(header::AUTHORIZATION);
    }
}

/// Returns whether the token arrives in the first WebSocket message. Browsers cannot set headers on
/// a WebSocket request.
pub(crate) fn is_auth_deferred(route: &RouteAuth, query: &Query) -> bool {
    matches!(route.requirement, Requirement::Exec | Requirement::Action)
        && query.flag("ws_handshake", false).unwrap_or_default()
}

/// Authorizes a WebSocket whose token arrived in its first message. A forwarding server could not
/// check it.
pub(crate) async fn authorize_deferred<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    token: &str,
    route: &RouteAuth,
) -> Result<Query, HttpError> {
    if cx.watch.is_some() && cx.acl().is_none() {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        return Ok(query.with_principal(Principal { acl: Acl::Everything, ..Principal::default() }));
    }
    check_request(cx, &request_with_token(request.uri(), token), &Method::GET, &Bytes::new(), route)
        .await
}

/// Builds a GET request for `uri` that carries `token`.
pub(crate) fn request_with_token(uri: &Uri, token: &str) -> Request<()> {
    let mut request = Request::new(());
    *request.uri_mut() = uri.clone();
    if let Ok(token) = HeaderValue::from_str(token) {
        request.headers_mut().insert("x-nomad-token", token);
    }
    request
}

/// Queries the servers for the token's ACL, and fails unless it may read `uri`. Used by client-only
/// agents.
pub(crate) async fn remote_acl(cx: &Context, uri: &Uri, token: &str) -> Result<Acl, HttpError> {
    query_servers(cx, &request_with_token(uri, token), &Method::GET).await
}

/// Returns the method to check if the request is an authorization query from another agent.
pub(crate) fn authz_query_method(headers: &HeaderMap) -> Option<Method> {
    Some(Method::from_bytes(headers.get(AUTHZ_QUERY)?.as_bytes()).unwrap_or_default())
}

/// Responds to an authorization query with the caller's ACL. `route` is the route for `method`.
pub(crate) async fn handle_authz_query(
    cx: &Context,
    request: &Request<Bytes>,
    method: &Method,
    route: &RouteAuth,
) -> HandlerResult {
    if cx.acl().is_none() && !request.headers().contains_key(TASK_HEADER) {
        return response::plain(&Query::default(), &Acl::Everything);
    }
    let query = check_request(cx, request, method, request.body(), route).await?;
    response::plain(&Query::default(), &query.principal().acl)
}

async fn check_request<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    method: &Method,
    body: &Bytes,
    route: &RouteAuth,
) -> Result<Query, HttpError> {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let (headers, path) = (request.headers(), api_path(request.uri().path()));
    let (token, is_task) = (token(headers), headers.contains_key(TASK_HEADER));
    if is_task && token.is_none() {
        return Err(HttpError::unauthorized());
    }
    let Some(watch) = &cx.watch else {
        let acl = query_servers(cx, request, method).await?;
        let token = token.unwrap_or_default().to_owned().into();
        return Ok(query.with_principal(Principal { acl, token, ..Principal::default() }));
    };
    let resolved = match &cx.server {
        Some(server) => server.access(token).await?,
        None => watch.state().access(token, Timestamp(cluster_clock::now())),
    };
    let hop = request.extensions().get::<Hop>().copied().unwrap_or_default();
    let may_be_stale = cx.others.is_some()
        && hop < Hop::Leader
        && cx.server.as_ref().is_some_and(|server| !server.is_followed());
    let acl = match resolved {
        Ok(_) if path == permissions::BOOTSTRAP && token.is_none() && is_root(request) => {
            Acl::Everything
        }
        Ok(acl) => acl,
        // A follower may not have replicated a new token yet.
        Err(_) if may_be_stale => query_servers(cx, request, method).await?,
        Err(_) if is_task => return Err(HttpError::nomad(ErrorKind::Denied, "Forbidden")),
        Err(denied) => return Err(deny(method, path, &denied)),
    };
    let parts = RequestParts { route, method, path, query: &query, body };
    let row_filter = if route.requirement == Requirement::Token && token.is_none() {
        Err(Denied("the request has no token".to_owned()))
    } else {
        permissions::check(&acl, &watch.state(), &parts)
    };
    let row_filter = row_filter.map_err(|Denied(reason)| {
        let hint = match token {
            None if path == permissions::BOOTSTRAP => {
                "; run `stead acl bootstrap` as root on a server, without -address, STEAD_ADDR and \
                 NOMAD_ADDR, so that it uses the agent's admin socket"
            }
            None => {
                "; pass a token with -token or STEAD_TOKEN, or use the agent's admin socket \
                 as root on a server"
            }
            Some(_) => "",
        };
        let denied = Denied(format!("{reason}{hint}"));
        // Nomad accepts this request, and its CLI shows only the body.
        let is_bootstrap = token.is_none() && path == permissions::BOOTSTRAP;
        if is_bootstrap { HttpError::reserved(denied) } else { deny(method, path, &denied) }
    })?;
    control::requests::check(&acl, &watch.state(), &parts).map_err(HttpError::reserved)?;
    let token = token.unwrap_or_default().to_owned().into();
    Ok(query.with_principal(Principal { acl, row_filter, token }))
}

/// Returns whether the caller is root on this host. Nomad lets any caller bootstrap ACLs; stead
/// requires root, so that an arbitrary program cannot claim the first token.
fn is_root<T>(request: &Request<T>) -> bool {
    !is_relayed(request) && request.extensions().get::<ConnAddrs>().is_some_and(ConnAddrs::is_root)
}

fn deny(method: &Method, path: &str, denied: &Denied) -> HttpError {
    tracing::debug!(%method, path, %denied, "request denied");
    HttpError::denied(denied)
}

/// Sends an authorization query to the servers.
pub(super) async fn query_servers<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    method: &Method,
) -> Result<Acl, HttpError> {
    let mut authz_request = Request::new(Body::empty());
    *authz_request.uri_mut() = request.uri().clone();
    let credentials =
        [header::AUTHORIZATION, HeaderName::from_static("x-nomad-token"), TASK_HEADER];
    for name in credentials {
        if let Some(value) = request.headers().get(&name) {
            authz_request.headers_mut().insert(name, value.clone());
        }
    }
    if let Ok(method) = HeaderValue::from_str(method.as_str()) {
        authz_request.headers_mut().insert(AUTHZ_QUERY, method);
    }
    let response = cx.forward(Destination::Servers, authz_request).await?;
    let (parts, body) = response.into_parts();
    let body = axum::body::to_bytes(body, MAX_ACL_BYTES).await.unwrap_or_default();
    if parts.status == StatusCode::OK {
        let read = stead_sys::json::from_slice(&body);
        return read.map_err(|error| HttpError::from_error(ErrorKind::Internal, &error));
    }
    let text = String::from_utf8_lossy(&body).into_owned();
    Err(HttpError::relayed(parts.status, &parts.headers, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_from_either_header() {
        let headers = |name: &'static str, value: &str| {
            HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())])
        };
        let found = |headers: HeaderMap| token(&headers).map(str::to_owned);
        assert_eq!(found(headers("x-nomad-token", "a")), Some("a".to_owned()));
        assert_eq!(found(headers("authorization", "Bearer a.b.c")), Some("a.b.c".to_owned()));
        assert_eq!(found(headers("authorization", "bearer a")), Some("a".to_owned()));
        assert_eq!(found(headers("authorization", "Basic YQ==")), None);
        assert_eq!(found(headers("x-nomad-token", " ")), None);
    }
}
