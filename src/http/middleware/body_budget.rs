//! Memory budget for buffered request bodies.
//!
//! Unauthenticated callers have a separate, smaller budget, so they cannot starve authenticated
//! ones.

use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes, HttpBody as _};
use futures::TryStreamExt as _;
use stead_sys::error::Kind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::min_rate::{self, Paced};
use crate::error::HttpError;

/// Maximum size of one body. A job with its source is at most a few hundred kilobytes.
const LONGEST: usize = 16 * 1024 * 1024;
/// Minimum charge per request, which covers its headers.
const LEAST: usize = 16 * 1024;
/// Total budget of authenticated callers.
const KNOWN: usize = 128 * 1024 * 1024;
/// Total budget of all other callers.
const STRANGERS: usize = 32 * 1024 * 1024;

/// Selects the budget that a body is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    Known,
    Stranger,
}

/// Cheap to clone; clones share the budget.
#[derive(Debug, Clone)]
pub(crate) struct Bodies {
    known: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
}

impl Default for Bodies {
    fn default() -> Self {
        let room = |bytes| Arc::new(Semaphore::new(bytes));
        Self { known: room(KNOWN), strangers: room(STRANGERS) }
    }
}

/// Returns a body's share of the budget when dropped.
#[derive(Debug, Default)]
pub(crate) struct Room(
    #[expect(dead_code, reason = "held only to be dropped")] Option<OwnedSemaphorePermit>,
);

impl Bodies {
    /// Buffers a body. Fails if it is too large, arrives too slowly or exceeds the budget.
    pub(crate) async fn whole(
        &self,
        body: Body,
        sender: Sender,
    ) -> Result<(Bytes, Room), HttpError> {
        if body.is_end_stream() {
            return Ok((Bytes::new(), Room::default()));
        }
        let mut room = self.take(sender, LEAST)?;
        let mut taken = LEAST;
        let mut body =
            Paced::new(body.into_data_stream().map_err(io::Error::other), min_rate::UPLOAD);
        let mut whole = Vec::new();
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(|error| unreadable(&error))?;
            let length = whole.len() + piece.len();
            if length > LONGEST {
                return Err(unreadable(&format!("body is longer than {LONGEST} bytes")));
            }
            if length > taken {
                room.merge(self.take(sender, length - taken)?);
                taken = length;
            }
            whole.extend_from_slice(&piece);
        }
        Ok((whole.into(), Room(Some(room))))
    }

    fn take(&self, sender: Sender, bytes: usize) -> Result<OwnedSemaphorePermit, HttpError> {
        let share = match sender {
            Sender::Known => &self.known,
            Sender::Stranger => &self.strangers,
        };
        // Fail instead of waiting: requests that wait while holding permits could deadlock.
        let taken = u32::try_from(bytes)
            .ok()
            .and_then(|bytes| Arc::clone(share).try_acquire_many_owned(bytes).ok());
        taken.ok_or_else(|| {
            let text = "too many request bodies in flight on this agent; retry shortly";
            HttpError::ours(Kind::Busy, text)
        })
    }
}

fn unreadable(why: &impl ToString) -> HttpError {
    HttpError::bad_request(format!("failed to read request body: {}", why.to_string()))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    /// Returns a body of `mib` MiB followed by `rest`.
    fn body(
        mib: usize,
        rest: impl futures::Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Body {
        let piece = Bytes::from(vec![0; 1 << 20]);
        let pieces = std::iter::repeat_n(piece, mib).map(Ok);
        Body::from_stream(futures::stream::iter(pieces).chain(rest))
    }

    #[tokio::test]
    async fn strangers_take_their_share_and_nobody_elses() {
        let bodies = Bodies::default();
        let read =
            async |mib, sender| bodies.whole(body(mib, futures::stream::empty()), sender).await;
        let first = read(16, Sender::Stranger).await.unwrap();
        let second = read(15, Sender::Stranger).await.unwrap();
        let refused = read(2, Sender::Stranger).await.unwrap_err();
        assert!(refused.text().contains("too many request bodies in flight"), "{}", refused.text());
        let known = read(16, Sender::Known).await.unwrap();
        assert_eq!(known.0.len(), 16 << 20);
        drop(first);
        read(16, Sender::Stranger).await.unwrap();
        drop(second);
        // Rejected bodies release their permits.
        assert_eq!(bodies.strangers.available_permits(), STRANGERS);
        let refused = read(17, Sender::Known).await.unwrap_err();
        assert!(refused.text().contains("longer than 16777216 bytes"), "{}", refused.text());
    }

    #[tokio::test]
    async fn who_has_sent_nothing_yet_takes_room_too() {
        let bodies = Bodies::default();
        let mut waiting = Vec::new();
        for _ in 0..STRANGERS / LEAST {
            let body = body(0, futures::stream::pending());
            let mut reading = Box::pin(bodies.whole(body, Sender::Stranger));
            assert!(futures::poll!(&mut reading).is_pending());
            waiting.push(reading);
        }
        let body = body(0, futures::stream::pending());
        assert!(bodies.whole(body, Sender::Stranger).await.is_err());
        drop(waiting);
        assert_eq!(bodies.strangers.available_permits(), STRANGERS);
    }
}
