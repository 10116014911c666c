//! Re-checks the ACL token of a long-lived stream every 5 seconds, and closes the stream when
//! access is revoked.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Response, Uri};
use futures::future::{BoxFuture, FutureExt as _};
use futures::{StreamExt as _, stream};
use stead_model::acl::Access;
use stead_server::Server;

use super::auth;
use crate::context::Context;
use crate::query::{Asker, Query};

const LOOK: Duration = Duration::from_secs(5);
/// Delay before a failed check is confirmed.
const AGAIN: Duration = Duration::from_secs(1);

/// Signals that the caller of a forwarded stream has lost access. Clones share one future, which
/// only one of them can await.
#[derive(Clone)]
pub struct Lasting(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

impl std::fmt::Debug for Lasting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lasting")
    }
}

impl Lasting {
    /// Completes when access is revoked.
    pub async fn over(self) {
        let over = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        match over {
            Some(over) => over.await,
            None => std::future::pending().await,
        }
    }
}

/// The ACL that a caller had when its stream was opened.
#[derive(Clone)]
pub(crate) struct Standing {
    query: Query,
    /// `None` if the ACL cannot change.
    rights: Option<Rights>,
}

/// The place where tokens are resolved.
#[derive(Clone)]
enum Rights {
    /// This agent's server.
    Here(Server),
    /// The remote servers, through an authorization query for this URI.
    There(Box<Context>, Uri),
}

impl Rights {
    async fn are(&self, access: &Access, token: &str) -> bool {
        match self {
            Self::Here(server) => {
                let token = Some(token).filter(|token| !token.is_empty());
                matches!(server.access(token).await, Ok(Ok(known)) if known == *access)
            }
            Self::There(cx, uri) => match auth::asked(cx, uri, token).await {
                Ok(known) => known == *access,
                // Unreachable servers do not close the stream.
                Err(error) => !error.is_denial(),
            },
        }
    }
}

/// Returns whether the caller is local root or was authorized by another agent. Neither has a token
/// to re-check.
fn is_vouched(query: &Query) -> bool {
    let Asker { access, token, .. } = query.asker();
    *access == Access::Everything && token.reveal().is_empty()
}

impl Standing {
    pub(crate) fn of(cx: &Context, query: &Query) -> Self {
        let rights = cx.acl().and_then(|_| cx.server.clone()).filter(|_| !is_vouched(query));
        Self { query: query.clone(), rights: rights.map(Rights::Here) }
    }

    /// Like `new`, but also works on a client-only agent by querying the servers about `uri`.
    pub(crate) fn of_guest(cx: &Context, query: &Query, uri: &Uri) -> Self {
        if cx.server.is_some() || cx.others.is_none() || is_vouched(query) {
            return Self::of(cx, query);
        }
        let rights = Rights::There(Box::new(cx.clone()), uri.clone());
        Self { query: query.clone(), rights: Some(rights) }
    }

    /// Returns whether the ACL is unchanged. The token may have expired, or a policy may have
    /// changed.
    pub(crate) async fn lasts(&self) -> bool {
        let Some(rights) = &self.rights else { return true };
        let Asker { access, token, .. } = self.query.asker();
        if rights.are(access, token.reveal()).await {
            return true;
        }
        // A follower may not have replicated a new token yet.
        tokio::time::sleep(AGAIN).await;
        rights.are(access, token.reveal()).await
    }

    /// Completes when access is revoked. Never completes if the ACL cannot change.
    pub(crate) async fn over(self) {
        if self.rights.is_none() {
            std::future::pending::<()>().await;
        }
        while self.lasts().await {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Converts to the expiry signal of a stream that this agent forwards to a node.
    pub(crate) fn lasting(self) -> Lasting {
        Lasting(Arc::new(Mutex::new(Some(self.over().boxed()))))
    }

    /// Wraps a response so that its body fails when the caller loses access.
    pub(crate) fn guard(self, response: Response<Body>) -> Response<Body> {
        if self.rights.is_none() {
            return response;
        }
        response.map(|body| {
            let over = self.clone().over().boxed();
            let pieces = Some((body.into_data_stream(), over, self));
            Body::from_stream(stream::unfold(pieces, |pieces| async {
                let (mut pieces, mut over, standing) = pieces?;
                let piece = tokio::select! {
                    biased;
                    () = &mut over => None,
                    piece = pieces.next() => Some(piece),
                };
                // Check each chunk only if that needs no round trip to remote servers.
                let is_here = matches!(standing.rights, Some(Rights::Here(_)));
                let piece = if is_here && !standing.lasts().await { None } else { piece };
                let Some(piece) = piece else {
                    // Abort with an error, so that the client does not mistake this for the end of
                    // the data.
                    let over = axum::Error::new("permission to read this stream has expired or was revoked");
                    return Some((Err(over), None));
                };
                Some((piece?, Some((pieces, over, standing))))
            }))
        })
    }
}
