//! Reads a log through the API, in chunks that know their position.

use std::collections::VecDeque;
use std::time::Duration;

use axum::body::BodyDataStream;
use axum::http::StatusCode;
use base64::Engine as _;
use futures::StreamExt as _;
use stead_view::{FrameDecoder, TimedFrame};
use tokio::time::timeout;

use super::position::{Chunk, Position, Seek};
use super::source::Source;
use crate::api::Api;
use crate::error::{Result, UiError};

/// Maximum size of a chunk, which bounds the work between two awaits.
const CHUNK_BYTES: usize = 16 * 1024;
/// A node sends a frame at least every second.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);
/// Time for which small writes are collected into one chunk.
const BATCH_DELAY: Duration = Duration::from_millis(40);
/// Nodes send frames of less than 100 KiB, plus 20 bytes for each line.
const MAX_FRAME_BYTES: usize = 2 * 1024 * 1024;

/// Whether a response waits for more output until the task exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AtEnd {
    Stop,
    Wait,
}

/// One response of the API's logs route.
#[derive(Debug)]
pub(super) struct Reader {
    /// `None` after the end.
    body: Option<BodyDataStream>,
    decoder: FrameDecoder,
    chunks: VecDeque<Chunk>,
    /// The number of frames with data since the caller last reset it.
    pub(super) frames: u64,
}

fn failed(message: &str) -> UiError {
    UiError::new(StatusCode::BAD_GATEWAY, message)
}

fn timed_out() -> UiError {
    failed("The node did not respond.")
}

impl Reader {
    /// Opens a log `distance` bytes before its end, or at its start if it is shorter.
    pub(super) async fn open(
        api: &Api,
        source: &Source,
        distance: u64,
        at_end: AtEnd,
    ) -> Result<Self> {
        let (distance, follow) = (distance.min(i64::MAX.unsigned_abs()), at_end == AtEnd::Wait);
        let call = source.call().query(&[("origin", "end"), ("exact", ""), ("times", "")]);
        let call = call.with("offset", &distance.to_string()).with("follow", &follow.to_string());
        let response = timeout(NODE_TIMEOUT, api.open(call)).await.map_err(|_| timed_out())??;
        let body = Some(response.into_body().into_data_stream());
        Ok(Self { body, decoder: FrameDecoder::default(), chunks: VecDeque::new(), frames: 0 })
    }

    /// Opens a log at the result of a search.
    pub(super) async fn seek(
        api: &Api,
        source: &Source,
        seek: &mut Seek,
        at_end: AtEnd,
    ) -> Result<Self> {
        loop {
            let mut reader = Self::open(api, source, seek.distance, at_end).await?;
            // A heartbeat as the first frame means that the log is empty.
            while reader.body.is_some() && !reader.receive().await? {}
            if seek.accepts(reader.chunks.front().map(|chunk| chunk.start)) {
                return Ok(reader);
            }
        }
    }

    /// Returns the next chunk, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Chunk>> {
        while self.body.is_some() && self.chunks.is_empty() {
            self.receive().await?;
        }
        let collect = async {
            while self.body.is_some()
                && self.chunks.len() == 1
                && self.chunks[0].data.len() < CHUNK_BYTES
            {
                self.receive().await?;
            }
            Ok::<_, UiError>(())
        };
        timeout(BATCH_DELAY, collect).await.unwrap_or(Ok(()))?;
        Ok(match self.chunks.front_mut() {
            Some(chunk) if chunk.data.len() > CHUNK_BYTES => Some(chunk.take(CHUNK_BYTES)),
            _ => self.chunks.pop_front(),
        })
    }

    /// Waits for bytes, and returns whether they completed a frame. Cancel safe.
    async fn receive(&mut self) -> Result<bool> {
        let Some(body) = &mut self.body else { return Ok(false) };
        let Some(bytes) = timeout(NODE_TIMEOUT, body.next()).await.map_err(|_| timed_out())? else {
            self.body = None;
            return Ok(false);
        };
        let bytes = bytes.map_err(|_| failed("The connection to the node was interrupted."))?;
        let frames = self.decoder.push_timed(&bytes);
        if self.decoder.buffered_bytes() > MAX_FRAME_BYTES {
            return Err(failed("The node sent an invalid frame."));
        }
        for chunk in frames.iter().filter_map(chunk) {
            self.frames += 1;
            match self.chunks.back_mut() {
                Some(last) if last.end() == chunk.start => {
                    last.data.extend(chunk.data);
                    last.times.extend(chunk.times);
                }
                _ => self.chunks.push_back(chunk),
            }
        }
        Ok(!frames.is_empty())
    }
}

fn chunk(TimedFrame { frame, times, .. }: &TimedFrame) -> Option<Chunk> {
    let data = base64::engine::general_purpose::STANDARD.decode(frame.data.as_ref()?).ok()?;
    let file = frame.file.rsplit_once('.')?.1.parse().ok()?;
    let offset = frame.offset.checked_sub(data.len() as u64)?;
    let chunk = Chunk { start: Position { file, offset }, data, times: Vec::new() };
    let mut times: Vec<_> =
        chunk.lines().zip(times).map(|((at, _), time)| (at, time / 1000)).collect();
    times.dedup_by_key(|(_, time)| *time);
    Some(Chunk { times, ..chunk })
}
