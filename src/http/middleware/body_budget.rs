//! ◇ What is sent with requests, which is held whole while they are answered. All of it together may take so much memory and
//! no more; what strangers send has a share of its own, so that they cannot keep anybody else from being heard.

use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes, HttpBody as _};
use futures::TryStreamExt as _;
use stead_sys::error::Kind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::min_rate::{self, Paced};
use crate::error::HttpError;

/// No body may be larger: a job is at most some hundred kilobytes with its source.
const LONGEST: usize = 16 * 1024 * 1024;
/// What one takes at least, with its headers.
const LEAST: usize = 16 * 1024;
/// What all may take together whose senders are known …
const KNOWN: usize = 128 * 1024 * 1024;
/// … and all others.
const STRANGERS: usize = 32 * 1024 * 1024;

/// Whose body it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// Somebody who may ask something.
    Known,
    /// Who knows.
    Stranger,
}

/// The memory for bodies. Clones are the same.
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

/// The memory that a body takes, until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Room(
    #[expect(dead_code, reason = "held, not used")] Option<OwnedSemaphorePermit>,
);

impl Bodies {
    /// Reads a body to its end. One that comes too slowly, or for which there is no room, is given up.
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
                return Err(unreadable(&format!("it is longer than {LONGEST} bytes")));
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
        // Who waited for room would keep what it has, and so might all.
        let taken = u32::try_from(bytes)
            .ok()
            .and_then(|bytes| Arc::clone(share).try_acquire_many_owned(bytes).ok());
        taken.ok_or_else(|| {
            let text = "too much is being sent to this agent at once; try again in a moment";
            HttpError::ours(Kind::Busy, text)
        })
    }
}

fn unreadable(why: &impl ToString) -> HttpError {
    HttpError::bad_request(format!("the body could not be read: {}", why.to_string()))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    /// A body of that many MiB, which never ends where it is `open`.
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
        assert!(refused.text().contains("too much is being sent"), "{}", refused.text());
        let known = read(16, Sender::Known).await.unwrap();
        assert_eq!(known.0.len(), 16 << 20);
        drop(first);
        read(16, Sender::Stranger).await.unwrap();
        drop(second);
        // What was refused has given back what it had.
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
