//! Minimum transfer rate for request bodies. Without it, a stalled or malicious client could hold a
//! connection and a partial upload forever.

use std::io;
use std::time::Duration;

use axum::body::Bytes;
use futures::{Stream, StreamExt as _};
use stead_sys::clock;

/// At least `bytes` must arrive in each period of `within`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    pub(crate) bytes: usize,
    pub(crate) within: Duration,
}

/// Slower than any link that could realistically carry an image.
pub(crate) const UPLOAD: Pace = Pace { bytes: 64 * 1024, within: Duration::from_mins(1) };

/// A body that fails if it arrives too slowly. Only time spent waiting for data counts.
pub(crate) struct Paced<S> {
    body: S,
    pace: Pace,
    missing: usize,
    left: Duration,
}

impl<S: Stream<Item = io::Result<Bytes>> + Unpin> Paced<S> {
    pub(crate) fn new(body: S, pace: Pace) -> Self {
        Self { body, pace, missing: pace.bytes, left: pace.within }
    }

    /// Returns the next chunk, or a `TimedOut` error if the rate is too low.
    pub(crate) async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let asked = clock::monotonic();
        let Ok(piece) = tokio::time::timeout(self.left, self.body.next()).await else {
            let Pace { bytes, within } = self.pace;
            let text = format!("upload too slow: received less than {bytes} bytes in {} s", within.as_secs());
            return Some(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
        };
        self.left = self.left.saturating_sub(asked.elapsed());
        if let Some(Ok(piece)) = &piece {
            self.missing = self.missing.saturating_sub(piece.len());
            if self.missing == 0 {
                (self.missing, self.left) = (self.pace.bytes, self.pace.within);
            }
        }
        piece
    }

    /// Returns the rest of the body, without the rate check.
    pub(crate) fn into_inner(self) -> S {
        self.body
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[expect(clippy::unnecessary_wraps, reason = "matches the item type of a body stream")]
    fn piece(length: usize) -> io::Result<Bytes> {
        Ok(Bytes::from(vec![0; length]))
    }

    #[tokio::test]
    async fn a_body_that_stands_still_is_given_up_and_one_that_flows_is_not() {
        let pace = Pace { bytes: 10, within: Duration::from_millis(50) };
        let flows = stream::iter([piece(10), piece(3)]);
        let mut body = Paced::new(flows.chain(stream::pending()).boxed(), pace);
        assert_eq!(body.next().await.unwrap().unwrap().len(), 10);
        assert_eq!(body.next().await.unwrap().unwrap().len(), 3);
        let given_up = body.next().await.unwrap().unwrap_err();
        assert_eq!(given_up.kind(), io::ErrorKind::TimedOut);
        assert!(Paced::new(stream::empty(), pace).next().await.is_none());
    }

    #[tokio::test]
    async fn a_trickle_is_given_up() {
        let pace = Pace { bytes: 1000, within: Duration::from_millis(50) };
        let trickle = stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Some((piece(1), ()))
        });
        let mut body = Paced::new(trickle.boxed(), pace);
        let mut came = 0;
        while body.next().await.unwrap().is_ok() {
            came += 1;
        }
        assert!(came < 20, "{came}");
    }
}
