//! Re-checks the ACL token of a long-lived stream every 5 seconds, and closes the stream when
//! access is revoked.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, Response, Uri};
use futures::future::{BoxFuture, FutureExt as _};
use futures::{StreamExt as _, stream};
use stead_model::acl::Acl;
use stead_server::Server;

use super::auth;
use super::permissions::RouteAuth;
use crate::context::Context;
use crate::error::HttpError;
use crate::principal::Principal;
use crate::query::Query;
use crate::request::api_path;

const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a failed check is confirmed.
const CONFIRM_DELAY: Duration = Duration::from_secs(1);

/// Signals that the caller of a forwarded stream has lost access. Clones share one future, which
/// only one of them can await.
#[derive(Clone)]
pub struct AuthExpiry(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

stead_sys::redacted_debug!(AuthExpiry = "AuthExpiry");

impl AuthExpiry {
    /// Completes when access is revoked.
    pub async fn over(self) {
        let revoked = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        match revoked {
            Some(revoked) => revoked.await,
            None => std::future::pending().await,
        }
    }
}

/// The ACL that a caller had when its stream was opened.
#[derive(Clone)]
pub(crate) struct StreamAuth {
    query: Query,
    /// `None` if the ACL cannot change.
    source: Option<AuthSource>,
}

/// The place where tokens are resolved.
#[derive(Clone)]
enum AuthSource {
    /// This agent's server.
    Local(Server),
    /// The remote servers, through an authorization query for this URI.
    Remote(Box<Context>, Uri),
}

impl AuthSource {
    async fn resolves_to(&self, acl: &Acl, token: &str) -> bool {
        match self {
            Self::Local(server) => {
                let token = Some(token).filter(|token| !token.is_empty());
                matches!(server.access(token).await, Ok(Ok(current)) if current == *acl)
            }
            Self::Remote(cx, uri) => match auth::remote_acl(cx, uri, token).await {
                Ok(current) => current == *acl,
                // Unreachable servers do not close the stream.
                Err(error) => !error.is_denial(),
            },
        }
    }
}

/// Returns whether the caller is local root or was authorized by another agent. Neither has a token
/// to re-check.
fn is_trusted(query: &Query) -> bool {
    let Principal { acl, token, .. } = query.principal();
    *acl == Acl::Everything && token.reveal().is_empty()
}

impl StreamAuth {
    pub(crate) fn new(cx: &Context, query: &Query) -> Self {
        let source = cx.acl().and_then(|_| cx.server.clone()).filter(|_| !is_trusted(query));
        Self { query: query.clone(), source: source.map(AuthSource::Local) }
    }

    /// Like `new`, but also works on a client-only agent by querying the servers about `uri`.
    pub(crate) fn for_uri(cx: &Context, query: &Query, uri: &Uri) -> Self {
        if cx.server.is_some() || cx.others.is_none() || is_trusted(query) {
            return Self::new(cx, query);
        }
        let source = AuthSource::Remote(Box::new(cx.clone()), uri.clone());
        Self { query: query.clone(), source: Some(source) }
    }

    /// Returns whether the ACL is unchanged. The token may have expired, or a policy may have
    /// changed.
    pub(crate) async fn is_valid(&self) -> bool {
        let Some(source) = &self.source else { return true };
        let Principal { acl, token, .. } = self.query.principal();
        if source.resolves_to(acl, token.reveal()).await {
            return true;
        }
        // A follower may not have replicated a new token yet.
        tokio::time::sleep(CONFIRM_DELAY).await;
        source.resolves_to(acl, token.reveal()).await
    }

    /// Completes when access is revoked. Never completes if the ACL cannot change.
    pub(crate) async fn revoked(self) {
        if self.source.is_none() {
            std::future::pending::<()>().await;
        }
        while self.is_valid().await {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Converts to the expiry signal of a stream that this agent forwards to a node.
    pub(crate) fn into_expiry(self) -> AuthExpiry {
        AuthExpiry(Arc::new(Mutex::new(Some(self.revoked().boxed()))))
    }

    /// Wraps a response so that its body fails when the caller loses access.
    fn guard(self, response: Response<Body>) -> Response<Body> {
        if self.source.is_none() {
            return response;
        }
        response.map(|body| {
            let revoked = self.clone().revoked().boxed();
            let chunks = Some((body.into_data_stream(), revoked, self));
            Body::from_stream(stream::unfold(chunks, |chunks| async {
                let (mut chunks, mut revoked, auth) = chunks?;
                let chunk = tokio::select! {
                    biased;
                    () = &mut revoked => None,
                    chunk = chunks.next() => Some(chunk),
                };
                // Check each chunk only if that needs no round trip to remote servers.
                let is_local = matches!(auth.source, Some(AuthSource::Local(_)));
                let chunk = if is_local && !auth.is_valid().await { None } else { chunk };
                let Some(chunk) = chunk else {
                    // Abort with an error, so that the client does not mistake this for the end of
                    // the data.
                    let error = axum::Error::new(
                        "permission to read this stream has expired or was revoked",
                    );
                    return Some((Err(error), None));
                };
                Some((chunk?, Some((chunks, revoked, auth))))
            }))
        })
    }
}

/// Closes a followed log or file when the caller loses access. Other responses are unchanged.
pub(crate) async fn guard_followed_stream(
    cx: &Context,
    request: &Request<Bytes>,
    route: &RouteAuth,
    response: Response<Body>,
) -> Result<Response<Body>, HttpError> {
    let path = api_path(request.uri().path());
    let is_followed = path.starts_with("client/fs/logs/")
        || path.starts_with("client/fs/stream/")
        || path == "client/ingress/logs"
        || path.starts_with("agent/monitor");
    if !is_followed || cx.acl().is_none() {
        return Ok(response);
    }
    let query = auth::authorize(cx, request, request.body(), route).await?;
    Ok(StreamAuth::for_uri(cx, &query, request.uri()).guard(response))
}
