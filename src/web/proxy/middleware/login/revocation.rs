//! Closes the WebSocket or the streamed response of a user who has lost access.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use hyper::body::{Body as _, Frame};
use stead_routes::login_message::{Check, Verdict};

use super::verdicts::{Entry, FRESH_SECS, Verdicts};
use crate::body::{Body, BoxError, Response};

/// The credential of one request, in a form that can be checked again.
#[derive(Clone)]
pub(in crate::middleware) struct Grant {
    pub(super) verdicts: Arc<Verdicts>,
    pub(super) check: Check,
    /// The verdict in the cookie.
    pub(super) at_login: Option<Entry>,
}

impl Grant {
    /// Returns `None` if the agent cannot decide.
    pub(super) async fn verdict(&self) -> Option<Verdict> {
        self.verdicts.get(&self.check, self.at_login.clone()).await
    }

    async fn revoked(self) {
        loop {
            tokio::time::sleep(Duration::from_secs(FRESH_SECS)).await;
            // A body is not polled while its client does not read, so it must not hold a permit.
            let grant = self.clone();
            let verdict = tokio::task::spawn_local(async move { grant.verdict().await });
            if !matches!(verdict.await, Ok(Some(Verdict::Allowed(_)))) {
                return;
            }
        }
    }

    /// Makes a body of unknown length fail when access ends. The failure of the body of a 101
    /// response closes its tunnel.
    pub(in crate::middleware) fn guard(self, response: &mut Response) {
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        if is_upgrade || response.body().size_hint().exact().is_none() {
            let source = std::mem::take(response.body_mut());
            let revoked: Pin<Box<dyn Future<Output = ()>>> = Box::pin(self.revoked());
            *response.body_mut() =
                Body::boxed(Guarded { source, is_upgrade, revoked: Some(revoked) });
        }
    }
}

struct Guarded {
    source: Body,
    is_upgrade: bool,
    /// `None` once it has completed.
    revoked: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl hyper::body::Body for Guarded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if this.revoked.as_mut().is_none_or(|revoked| revoked.as_mut().poll(cx).is_ready()) {
            this.revoked = None;
            return Poll::Ready(Some(Err("the login has ended".into())));
        }
        if this.is_upgrade { Poll::Pending } else { Pin::new(&mut this.source).poll_frame(cx) }
    }

    fn is_end_stream(&self) -> bool {
        !self.is_upgrade && self.source.is_end_stream()
    }
}
