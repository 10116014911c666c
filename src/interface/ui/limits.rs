//! Limits the streams and the buffered forms of one agent.
//!
//! Callers without a login have limits of their own, so they cannot lock out those with one.

use std::sync::Arc;

use axum::http::StatusCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::error::{Result, UiError};

/// Maximum number of open event streams and terminals of logged-in users.
const MAX_STREAMS: usize = 256;
const MAX_ANONYMOUS_STREAMS: usize = 64;
/// Maximum size of a form on a public route. With a login, a form of this size needs no permit.
pub(crate) const SMALL_FORM_BYTES: usize = 64 * 1024;
const MAX_LARGE_FORMS: usize = 4;
/// A form of this size never waits, so other callers cannot delay a login with a token or a link.
const TINY_FORM_BYTES: usize = 4 * 1024;
/// Total size of the larger forms that are buffered for callers without a login.
const ANONYMOUS_FORM_BYTES: usize = 32 * 1024 * 1024;

/// Selects the limits of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// Has a login, or needs none because ACLs are disabled.
    Authenticated,
    Anonymous,
}

#[derive(Debug)]
pub(crate) struct Limits {
    streams: Arc<Semaphore>,
    anonymous_streams: Arc<Semaphore>,
    large_forms: Semaphore,
    /// One permit per byte.
    anonymous_forms: Semaphore,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            anonymous_streams: Arc::new(Semaphore::new(MAX_ANONYMOUS_STREAMS)),
            large_forms: Semaphore::new(MAX_LARGE_FORMS),
            anonymous_forms: Semaphore::new(ANONYMOUS_FORM_BYTES),
        }
    }
}

impl Limits {
    /// Takes the slot of an event stream or a terminal.
    pub(crate) fn stream(&self, caller: Caller) -> Result<OwnedSemaphorePermit> {
        let slots = match caller {
            Caller::Authenticated => &self.streams,
            Caller::Anonymous => &self.anonymous_streams,
        };
        Arc::clone(slots).try_acquire_owned().map_err(|_| {
            UiError::new(StatusCode::TOO_MANY_REQUESTS, "Too many pages are open on this agent.")
        })
    }

    /// Waits until a form of at most `bytes` may be buffered.
    pub(crate) async fn form(&self, caller: Caller, bytes: usize) -> Option<SemaphorePermit<'_>> {
        match caller {
            Caller::Authenticated if bytes > SMALL_FORM_BYTES => {
                self.large_forms.acquire().await.ok()
            }
            Caller::Anonymous if bytes > TINY_FORM_BYTES => {
                let charge = u32::try_from(bytes).unwrap_or(u32::MAX);
                self.anonymous_forms.acquire_many(charge).await.ok()
            }
            Caller::Authenticated | Caller::Anonymous => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn anonymous_streams_do_not_displace_others() {
        let limits = Limits::default();
        let held: Vec<_> = std::iter::from_fn(|| limits.stream(Caller::Anonymous).ok()).collect();
        assert_eq!(held.len(), MAX_ANONYMOUS_STREAMS);
        assert!(limits.stream(Caller::Authenticated).is_ok());
        drop(held);
        assert!(limits.stream(Caller::Anonymous).is_ok());
    }

    #[test]
    fn anonymous_forms_are_bounded_and_do_not_delay_a_login() {
        let limits = Limits::default();
        let start = |caller, bytes| limits.form(caller, bytes).now_or_never();
        let forms = std::iter::from_fn(|| start(Caller::Anonymous, SMALL_FORM_BYTES).flatten());
        let held: Vec<_> = forms.collect();
        assert_eq!(held.len(), ANONYMOUS_FORM_BYTES / SMALL_FORM_BYTES);
        assert!(start(Caller::Anonymous, TINY_FORM_BYTES + 1).is_none());
        assert!(start(Caller::Anonymous, TINY_FORM_BYTES).is_some());
        assert!(start(Caller::Authenticated, SMALL_FORM_BYTES + 1).is_some());
    }
}
