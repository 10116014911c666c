//! Minimum transfer rate for request bodies. Without it, a stalled or malicious client could hold a
//! connection and a partial upload forever.

use std::io;
use std::time::Duration;

use axum::body::Bytes;
use futures::{Stream, StreamExt as _};
use stead_sys::clock;

/// At least `bytes` must arrive in each period of `within`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MinRate {
    pub(crate) bytes: usize,
    pub(crate) within: Duration,
}

/// Slower than any link that could realistically carry an image.
pub(crate) const UPLOAD: MinRate = MinRate { bytes: 64 * 1024, within: Duration::from_mins(1) };

/// A body that fails if it arrives too slowly. Only time spent waiting for data counts.
pub(crate) struct MinRateBody<S> {
    body: S,
    rate: MinRate,
    bytes_due: usize,
    time_left: Duration,
}

impl<S: Stream<Item = io::Result<Bytes>> + Unpin> MinRateBody<S> {
    pub(crate) fn new(body: S, rate: MinRate) -> Self {
        Self { body, rate, bytes_due: rate.bytes, time_left: rate.within }
    }

    /// Returns the next chunk, or a `TimedOut` error if the rate is too low.
    pub(crate) async fn next(&mut self) -> Option<io::Result<Bytes>> {
        let started = clock::monotonic();
        let Ok(chunk) = tokio::time::timeout(self.time_left, self.body.next()).await else {
            let MinRate { bytes, within } = self.rate;
            let text = format!(
                "upload too slow: received less than {bytes} bytes in {} s",
                within.as_secs()
            );
            return Some(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
        };
        self.time_left = self.time_left.saturating_sub(started.elapsed());
        if let Some(Ok(chunk)) = &chunk {
            self.bytes_due = self.bytes_due.saturating_sub(chunk.len());
            if self.bytes_due == 0 {
                (self.bytes_due, self.time_left) = (self.rate.bytes, self.rate.within);
            }
        }
        chunk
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
    fn chunk(length: usize) -> io::Result<Bytes> {
        Ok(Bytes::from(vec![0; length]))
    }

    #[tokio::test]
    async fn stalled_body_times_out() {
        let rate = MinRate { bytes: 10, within: Duration::from_millis(50) };
        let flows = stream::iter([chunk(10), chunk(3)]);
        let mut body = MinRateBody::new(flows.chain(stream::pending()).boxed(), rate);
        assert_eq!(body.next().await.unwrap().unwrap().len(), 10);
        assert_eq!(body.next().await.unwrap().unwrap().len(), 3);
        let error = body.next().await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(MinRateBody::new(stream::empty(), rate).next().await.is_none());
    }

    #[tokio::test]
    async fn trickling_body_times_out() {
        let rate = MinRate { bytes: 1000, within: Duration::from_millis(50) };
        let trickle = stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Some((chunk(1), ()))
        });
        let mut body = MinRateBody::new(trickle.boxed(), rate);
        let mut received = 0;
        while body.next().await.unwrap().is_ok() {
            received += 1;
        }
        assert!(received < 20, "{received}");
    }
}
