//! ◇ Whether somebody who listens for long may still hear what it could when it came.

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

/// How often it is looked at while nothing is said.
const LOOK: Duration = Duration::from_secs(5);
/// How soon again when it seems to have ended.
const AGAIN: Duration = Duration::from_secs(1);

/// How long somebody may go on talking to a task. Clones are the same, and one of them can wait for it.
#[derive(Clone)]
pub struct Lasting(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

impl std::fmt::Debug for Lasting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lasting")
    }
}

impl Lasting {
    /// Completes when that is over.
    pub async fn over(self) {
        let over = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        match over {
            Some(over) => over.await,
            None => std::future::pending().await,
        }
    }
}

/// What somebody was allowed when its request came.
#[derive(Clone)]
pub(crate) struct Standing {
    query: Query,
    /// Set when that can change.
    rights: Option<Rights>,
}

/// Who knows what somebody may do.
#[derive(Clone)]
enum Rights {
    /// This agent.
    Here(Server),
    /// The servers, of which it is none: they are asked whether this may be done.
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
                // Servers that are away for a while end nothing.
                Err(error) => !error.is_denial(),
            },
        }
    }
}

/// Whether it is root on this machine, or what another agent has looked at: they show no token.
fn is_vouched(query: &Query) -> bool {
    let Asker { access, token, .. } = query.asker();
    *access == Access::Everything && token.reveal().is_empty()
}

impl Standing {
    pub(crate) fn of(cx: &Context, query: &Query) -> Self {
        let rights = cx.acl().and_then(|_| cx.server.clone()).filter(|_| !is_vouched(query));
        Self { query: query.clone(), rights: rights.map(Rights::Here) }
    }

    /// The same for who asks for `uri`, on an agent that may be no server.
    pub(crate) fn of_guest(cx: &Context, query: &Query, uri: &Uri) -> Self {
        if cx.server.is_some() || cx.others.is_none() || is_vouched(query) {
            return Self::of(cx, query);
        }
        let rights = Rights::There(Box::new(cx.clone()), uri.clone());
        Self { query: query.clone(), rights: Some(rights) }
    }

    /// Whether it is as it was: its token may have run out, or a policy changed.
    pub(crate) async fn lasts(&self) -> bool {
        let Some(rights) = &self.rights else { return true };
        let Asker { access, token, .. } = self.query.asker();
        if rights.are(access, token.reveal()).await {
            return true;
        }
        // A server that does not lead may hear of a new token a moment later than whoever got it.
        tokio::time::sleep(AGAIN).await;
        rights.are(access, token.reveal()).await
    }

    /// Completes when it has ended; where nothing can change, never.
    pub(crate) async fn over(self) {
        if self.rights.is_none() {
            std::future::pending::<()>().await;
        }
        while self.lasts().await {
            tokio::time::sleep(LOOK).await;
        }
    }

    /// For a connection to a task that passes through this agent.
    pub(crate) fn lasting(self) -> Lasting {
        Lasting(Arc::new(Mutex::new(Some(self.over().boxed()))))
    }

    /// Ends an answer that is on its way when who gets it may not have it any more.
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
                // No piece waits for servers that are elsewhere.
                let is_here = matches!(standing.rights, Some(Rights::Here(_)));
                let piece = if is_here && !standing.lasts().await { None } else { piece };
                let Some(piece) = piece else {
                    // Whoever reads must not take it for the end of what there is.
                    let over = axum::Error::new("the right to read this has ended");
                    return Some((Err(over), None));
                };
                Some((piece?, Some((pieces, over, standing))))
            }))
        })
    }
}
