//! ◇ Who asks, and whether that one may. Every request passes here before this agent answers it or asks a node.
//!
//! ```text
//! whoever asks ──▶ agent without the state ──whether──▶ server: what the token allows
//!              ──▶ server: looks itself; a follower that does not know a token yet asks the leader whether
//!              ──▶ server ──▶ node: has been looked at
//! ```
//!
//! [`rights`] decides. A task that asks on its own socket is held to what is its own also where nobody else is.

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

/// Asks whether a request of that method may be made, instead of making it.
const WHETHER: HeaderName = HeaderName::from_static("x-stead-whether");
/// What somebody may do is never longer as text.
const LONGEST: usize = 16 * 1024 * 1024;

/// What somebody shows to say who it is. Nomad: clients send it in either header.
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let bearer = text(header::AUTHORIZATION.as_str()).and_then(|text| {
        let (scheme, token) = text.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(token)
    });
    text("x-nomad-token").or(bearer).map(str::trim).filter(|token| !token.is_empty())
}

/// What the request asks for, by somebody who may; or why not.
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

/// Whether somebody asks who is known here, whatever that one may do.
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
        // The servers know.
        (None, None) => false,
    }
}

/// The path as the table of rights has it.
fn below_v1<T>(request: &Request<T>) -> &str {
    request.uri().path().strip_prefix("/v1/").unwrap_or_default()
}

/// Whether somebody says only in the first message of a WebSocket who it is: browsers cannot send headers with it.
pub(crate) fn is_late<T>(request: &Request<T>, query: &Query) -> bool {
    let path = below_v1(request);
    query.flag("ws_handshake", false).unwrap_or_default()
        && permissions::need(request.method(), path).0 == Need::Exec
}

/// The same for who has said so by now. The server that passed it on could not know.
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

/// A request to read `uri` by who shows `token`.
fn shown(uri: &Uri, token: &str) -> Request<()> {
    let mut shown = Request::new(());
    *shown.uri_mut() = uri.clone();
    if let Ok(token) = HeaderValue::from_str(token) {
        shown.headers_mut().insert("x-nomad-token", token);
    }
    shown
}

/// What the servers say that who shows `token` may do, if that one may read `uri`. For an agent that is none.
pub(crate) async fn asked(cx: &Context, uri: &Uri, token: &str) -> Result<Access, HttpError> {
    ask(cx, &shown(uri, token), &Method::GET).await
}

/// Answers another agent that asks whether a request may be made: with what who makes it may do.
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
        // It may have been made a moment ago.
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
                "; show a token with -token or STEAD_TOKEN; root on a server needs none on the agent's own socket"
            }
            Some(_) => "",
        };
        refused(method, path, &Denied(format!("{why}{hint}")))
    })?;
    let token = token.unwrap_or_default().to_owned().into();
    Ok(query.by(Asker { access, seen, token }))
}

/// Nomad: whoever comes first makes the first token. Here it has to be root on this machine, or any program could.
fn is_root<T>(request: &Request<T>) -> bool {
    request.extensions().get::<Caller>().is_some_and(Caller::is_root)
}

fn refused(method: &Method, path: &str, denied: &Denied) -> HttpError {
    tracing::debug!(%method, path, %denied, "request denied");
    HttpError::denied(denied)
}

/// Asks the servers whether the request may be made.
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
