//! Authentication and authorization. Runs before this agent handles a request or forwards it to a
//! node.
//!
//! ```text
//! caller ──▶ client-only agent ──authorization query──▶ server: returns the token's ACL
//!        ──▶ server: resolves the token; a follower queries the leader for an unknown token
//!        ──▶ server ──▶ node: already authorized
//! ```
//!
//! `permissions` makes the decision. Requests on a task's API socket are restricted to the task's
//! own resources even if ACLs are disabled.

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri, header};
use stead_model::Timestamp;
use stead_model::acl::{Access, Denied};
use stead_sys::clock;
use stead_sys::error::Kind;

use super::forward::{self, Station, Whom};
use super::peer_cred::Caller;
use super::permissions::{self, Asked, Need};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::{Asker, Query};
use crate::response::{self, Answer};
use crate::task_api;

/// Marks an authorization query: the server checks the request for the method in this header and
/// does not execute it.
const WHETHER: HeaderName = HeaderName::from_static("x-stead-whether");
/// Maximum size of a serialized ACL in the response to an authorization query.
const LONGEST: usize = 16 * 1024 * 1024;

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
pub(crate) async fn admit<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    sent: &Bytes,
) -> Result<Query, HttpError> {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let is_task = request.headers().contains_key(task_api::MARK);
    if is_late(request, &query) && !is_task {
        return Ok(query);
    }
    let station = request.extensions().get::<Station>().copied().unwrap_or_default();
    if station == Station::Node || (cx.acl().is_none() && !is_task) {
        return Ok(query.by(Asker { access: Access::Everything, ..Asker::default() }));
    }
    look(cx, request, request.method(), sent).await
}

/// Returns whether this agent can authenticate the caller, regardless of permissions.
pub(crate) async fn is_known(cx: &Context, request: &Request<()>) -> bool {
    let station = request.extensions().get::<Station>().copied().unwrap_or_default();
    if station > Station::First || cx.acl().is_none() {
        return true;
    }
    let Some(token) = token(request.headers()) else { return false };
    match (&cx.server, &cx.watch) {
        (Some(server), _) => matches!(server.access(Some(token)).await, Ok(Ok(_))),
        (None, Some(watch)) => {
            watch.state().access(Some(token), Timestamp(clock::unix_nanos())).is_ok()
        }
        // Only servers can resolve tokens.
        (None, None) => false,
    }
}

/// Returns the path after `/v1/`.
fn below_v1<T>(request: &Request<T>) -> &str {
    request.uri().path().strip_prefix("/v1/").unwrap_or_default()
}

/// Returns whether the token arrives in the first WebSocket message. Browsers cannot set headers on
/// a WebSocket request.
pub(crate) fn is_late<T>(request: &Request<T>, query: &Query) -> bool {
    let path = below_v1(request);
    query.flag("ws_handshake", false).unwrap_or_default()
        && permissions::need(request.method(), path).0 == Need::Exec
}

/// Authorizes a WebSocket whose token arrived in its first message. A forwarding server could not
/// check it.
pub(crate) async fn admit_late<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    token: &str,
) -> Result<Query, HttpError> {
    if cx.watch.is_some() && cx.acl().is_none() {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        return Ok(query.by(Asker { access: Access::Everything, ..Asker::default() }));
    }
    look(cx, &shown(request.uri(), token), &Method::GET, &Bytes::new()).await
}

/// Builds a GET request for `uri` that carries `token`.
fn shown(uri: &Uri, token: &str) -> Request<()> {
    let mut shown = Request::new(());
    *shown.uri_mut() = uri.clone();
    if let Ok(token) = HeaderValue::from_str(token) {
        shown.headers_mut().insert("x-nomad-token", token);
    }
    shown
}

/// Queries the servers for the token's ACL, and fails unless it may read `uri`. Used by client-only
/// agents.
pub(crate) async fn asked(cx: &Context, uri: &Uri, token: &str) -> Result<Access, HttpError> {
    ask(cx, &shown(uri, token), &Method::GET).await
}

/// Responds to an authorization query from another agent with the caller's ACL. Returns `None` for
/// any other request.
pub(crate) async fn tell(cx: &Context, request: &Request<Bytes>) -> Option<Answer> {
    let method = request.headers().get(WHETHER)?;
    let method = Method::from_bytes(method.as_bytes()).unwrap_or_default();
    if cx.acl().is_none() && !request.headers().contains_key(task_api::MARK) {
        return Some(response::plain(&Query::default(), &Access::Everything));
    }
    let looked = look(cx, request, &method, request.body()).await;
    Some(looked.and_then(|query| response::plain(&Query::default(), &query.asker().access)))
}

async fn look<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    method: &Method,
    sent: &Bytes,
) -> Result<Query, HttpError> {
    let query = Query::parse(request.uri().query().unwrap_or_default());
    let (headers, path) = (request.headers(), below_v1(request));
    let (token, is_task) = (token(headers), headers.contains_key(task_api::MARK));
    if is_task && token.is_none() {
        return Err(HttpError::unauthorized());
    }
    let Some(watch) = &cx.watch else {
        let access = ask(cx, request, method).await?;
        let token = token.unwrap_or_default().to_owned().into();
        return Ok(query.by(Asker { access, token, ..Asker::default() }));
    };
    let known = match &cx.server {
        Some(server) => server.access(token).await.map_err(HttpError::refused)?,
        None => watch.state().access(token, Timestamp(clock::unix_nanos())),
    };
    let station = request.extensions().get::<Station>().copied().unwrap_or_default();
    let is_behind = cx.others.is_some()
        && station < Station::Leader
        && cx.server.as_ref().is_some_and(|server| !server.is_followed());
    let access = match known {
        Ok(_) if path == permissions::BOOTSTRAP && token.is_none() && is_root(request) => {
            Access::Everything
        }
        Ok(access) => access,
        // A follower may not have replicated a new token yet.
        Err(_) if is_behind => ask(cx, request, method).await?,
        Err(_) if is_task => return Err(HttpError::of(Kind::Denied, "Forbidden")),
        Err(denied) => return Err(refused(method, path, &denied)),
    };
    let asked = Asked { method, path, query: &query, sent };
    let seen = permissions::check(&access, &watch.state(), &asked);
    let seen = seen.map_err(|Denied(why)| {
        let hint = match token {
            None if path == permissions::BOOTSTRAP => "; run `stead acl bootstrap` as root on a server",
            None => {
                "; pass a token with -token or STEAD_TOKEN, or use the agent's admin socket \
                 as root on a server"
            }
            Some(_) => "",
        };
        refused(method, path, &Denied(format!("{why}{hint}")))
    })?;
    let token = token.unwrap_or_default().to_owned().into();
    Ok(query.by(Asker { access, seen, token }))
}

/// Returns whether the caller is root on this host. Nomad lets any caller bootstrap ACLs; stead
/// requires root, so that an arbitrary program cannot claim the first token.
fn is_root<T>(request: &Request<T>) -> bool {
    request.extensions().get::<Caller>().is_some_and(Caller::is_root)
}

fn refused(method: &Method, path: &str, denied: &Denied) -> HttpError {
    tracing::debug!(%method, path, %denied, "request denied");
    HttpError::denied(denied)
}

/// Sends an authorization query to the servers.
async fn ask<T: Sync>(
    cx: &Context,
    request: &Request<T>,
    method: &Method,
) -> Result<Access, HttpError> {
    let mut question = Request::new(Body::empty());
    *question.uri_mut() = request.uri().clone();
    let shown = [header::AUTHORIZATION, HeaderName::from_static("x-nomad-token"), task_api::MARK];
    for name in shown {
        if let Some(value) = request.headers().get(&name) {
            question.headers_mut().insert(name, value.clone());
        }
    }
    if let Ok(method) = HeaderValue::from_str(method.as_str()) {
        question.headers_mut().insert(WHETHER, method);
    }
    let answered =
        forward::ask(cx, Whom::Servers, question).await.map_err(HttpError::unanswered)?;
    let (parts, body) = answered.into_parts();
    let body = axum::body::to_bytes(body, LONGEST).await.unwrap_or_default();
    if parts.status == StatusCode::OK {
        let read = serde_json::from_slice(&body);
        return read.map_err(|error| HttpError::from_error(Kind::Internal, &error));
    }
    let text = String::from_utf8_lossy(&body).into_owned();
    Err(HttpError::passed_on(parts.status, &parts.headers, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_in_either_header() {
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
