//! Streams the new lines of several logs as server-sent events.
//!
//! | event | meaning |
//! |---|---|
//! | `lines` | A batch of one source |
//! | `end` | The source's task has exited, and all its lines were sent |
//! | `problem` | The source cannot be read; it is retried |
//!
//! A source that exceeds its rate is read once a second, and skips ahead when it falls behind.

use std::time::{Duration, Instant};

use axum::http::request::Parts;
use axum::response::Response;
use futures::{Stream, StreamExt as _, stream};
use serde_json::{Value, json};
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::decoder::{Batch, Decoder};
use super::position::Seek;
use super::reader::{AtEnd, Reader};
use super::source::Source;
use crate::api::Api;
use crate::context::Context;
use crate::error::Result;
use crate::pages::project::wording;
use crate::response::{self, event};

/// Output that a source may send without a pause, such as after the tab was hidden.
const BURST_BYTES: u64 = 16 * 1024 * 1024;
/// Sustained output of a source.
const BYTES_PER_SEC: u64 = 256 * 1024;
/// Bytes that each line and each frame count in addition, since small ones cost more per byte.
const LINE_COST: u64 = 32;
const FRAME_COST: u64 = 512;
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(THROTTLE_PAUSE, Duration::from_secs(15));
/// Interval of pings and of the check for a logout.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Limits a response to 4 MB per second, which leaves the worker to other requests.
const NANOS_PER_BYTE: u64 = 250;

/// Limits the sources that wait for output, on all pages. Each takes one of the 128 inotify
/// instances that a node's user has by default. Further sources are read once a second.
static WATCHES: Semaphore = Semaphore::const_new(48);

pub(super) fn stream(cx: Context, _: Parts) -> impl Future<Output = Result<Response>> {
    let respond = move || {
        let sources = Source::all(&cx.query)?.into_iter().enumerate();
        let followers = sources.map(|(index, source)| Follower::new(&cx, index, source).events());
        let lines = paced(stream::select_all(followers)).map(Some);
        let pings = stream::unfold(cx.clone(), |cx| async {
            tokio::time::sleep(PING_INTERVAL).await;
            let is_active = cx.ui.sessions.is_active(&cx.session).await;
            Some((is_active.then(|| event("ping", &Value::Null)), cx))
        });
        // The first event makes proxies send the headers.
        let events = stream::iter([Some(event("ping", &Value::Null))])
            .chain(stream::select(lines, pings))
            .scan((), |(), event| std::future::ready(event));
        response::event_stream(&cx, events)
    };
    std::future::ready(respond())
}

/// Delays each item in proportion to its size.
pub(super) fn paced(items: impl Stream<Item = String> + Send) -> impl Stream<Item = String> + Send {
    items.then(|item| async {
        tokio::time::sleep(Duration::from_nanos(item.len() as u64 * NANOS_PER_BYTE)).await;
        item
    })
}

struct Follower {
    api: Api,
    reword: fn(&str) -> String,
    index: usize,
    source: Source,
    decoder: Decoder,
    reader: Option<Reader>,
    /// Bytes that may be sent before the next pause.
    allowance: u64,
    refilled: Instant,
    /// Time to wait before the log is opened.
    delay: Duration,
    watch: Option<SemaphorePermit<'static>>,
    has_problem: bool,
    has_ended: bool,
}

impl Follower {
    fn new(cx: &Context, index: usize, source: Source) -> Self {
        Self {
            api: cx.api.clone(),
            reword: wording::for_page(cx.header("referer")),
            index,
            decoder: Decoder::new(source.position.unwrap_or_default(), None),
            source,
            reader: None,
            allowance: BURST_BYTES,
            refilled: clock::monotonic(),
            delay: Duration::ZERO,
            watch: None,
            has_problem: false,
            has_ended: false,
        }
    }

    fn events(self) -> stream::BoxStream<'static, String> {
        Box::pin(stream::unfold(self, |mut follower| async {
            if follower.has_ended {
                return None;
            }
            Some((follower.next_event().await, follower))
        }))
    }

    async fn next_event(&mut self) -> String {
        match self.next_batch().await {
            Ok(batch) => {
                event(if self.has_ended { "end" } else { "lines" }, &batch.into_json(self.index))
            }
            Err(error) => {
                (self.reader, self.watch, self.has_problem) = (None, None, true);
                self.delay = RETRY_BACKOFF.after(self.delay);
                let problem = (self.reword)(&error.message);
                event("problem", &json!({ "source": self.index, "problem": problem }))
            }
        }
    }

    async fn next_batch(&mut self) -> Result<Batch> {
        loop {
            let Some(reader) = &mut self.reader else {
                self.open().await?;
                // An empty batch ends the problem.
                if std::mem::take(&mut self.has_problem) {
                    return Ok(self.decoder.state());
                }
                continue;
            };
            let Some(chunk) = reader.next().await? else {
                if self.watch.take().is_none() {
                    (self.reader, self.delay) = (None, THROTTLE_PAUSE);
                    continue;
                }
                (self.reader, self.has_ended) = (None, true);
                return Ok(self.decoder.finish());
            };
            let cost = chunk.data.len() as u64 + std::mem::take(&mut reader.frames) * FRAME_COST;
            if let Some(batch) = self.decoder.push(chunk) {
                self.refill();
                let cost = cost + batch.lines.len() as u64 * LINE_COST;
                self.allowance = self.allowance.saturating_sub(cost);
                self.delay = Duration::ZERO;
                if self.allowance == 0 {
                    (self.reader, self.delay) = (None, THROTTLE_PAUSE);
                }
                return Ok(batch);
            }
        }
    }

    async fn open(&mut self) -> Result<()> {
        tokio::time::sleep(self.delay).await;
        self.refill();
        let mut seek = Seek::new(self.decoder.next, self.allowance.max(2 * BYTES_PER_SEC));
        self.watch = self.watch.take().or_else(|| WATCHES.try_acquire().ok());
        let at_end = if self.watch.is_some() { AtEnd::Wait } else { AtEnd::Stop };
        self.reader = Some(Reader::seek(&self.api, &self.source, &mut seek, at_end).await?);
        self.decoder.reconnect();
        Ok(())
    }

    fn refill(&mut self) {
        let now = clock::monotonic();
        let elapsed = now - std::mem::replace(&mut self.refilled, now);
        let earned = elapsed.as_micros() * u128::from(BYTES_PER_SEC) / 1_000_000;
        let earned = u64::try_from(earned).unwrap_or(BURST_BYTES);
        self.allowance = self.allowance.saturating_add(earned).min(BURST_BYTES);
    }
}
