//! Reads the lines before a position, or the last lines of a log.

use axum::http::request::Parts;
use axum::response::Response;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::json;

use super::ansi::Line;
use super::decoder::{Batch, Decoder};
use super::follow::paced;
use super::position::{Position, Seek};
use super::reader::{AtEnd, Reader};
use super::source::Source;
use crate::api::Api;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::pages::project::wording;
use crate::response;

/// Output of all sources that a page starts with.
const FIRST_BYTES: u64 = 128 * 1024;
/// Output of all sources that one request for earlier lines adds.
const EARLIER_BYTES: u64 = 1024 * 1024;
const MIN_BYTES_PER_SOURCE: u64 = 16 * 1024;
/// Output that is searched for the last lines of a failed task.
const EXCERPT_BYTES: u64 = 4 * 1024;

/// Responds with one JSON object per line: a batch, or the problem of a source.
pub(super) fn history(cx: Context, _: Parts) -> impl Future<Output = Result<Response>> {
    let respond = move || {
        let sources = Source::all(&cx.query)?;
        let count = sources.len() as u64;
        let reword = wording::for_page(cx.header("referer"));
        let all = sources.into_iter().enumerate().map(|(index, source)| {
            let total = if source.position.is_some() { EARLIER_BYTES } else { FIRST_BYTES };
            let bytes = (total / count).max(MIN_BYTES_PER_SOURCE);
            batches(cx.api.clone(), source, bytes).map(move |batch| match batch {
                Ok(batch) => format!("{}\n", batch.into_json(index)),
                Err(error) => {
                    format!("{}\n", json!({ "source": index, "problem": reword(&error.message) }))
                }
            })
        });
        // The last line shows that the response is complete.
        let lines = paced(stream::select_all(all)).chain(stream::iter(["null".to_owned()]));
        let mut response = response::event_stream(&cx, lines)?;
        let kind = axum::http::HeaderValue::from_static("application/x-ndjson");
        response.headers_mut().insert(axum::http::header::CONTENT_TYPE, kind);
        Ok(response)
    };
    std::future::ready(respond())
}

/// Returns at least `bytes` of output before the source's position, or before the end of the log.
fn batches(api: Api, source: Source, bytes: u64) -> BoxStream<'static, Result<Batch>> {
    let open = async move {
        let mut distance = bytes;
        if let Some(until) = source.position {
            let mut seek = Seek::new(until, u64::MAX);
            Reader::seek(&api, &source, &mut seek, AtEnd::Stop).await?;
            distance = distance.saturating_add(seek.distance);
        }
        let reader = Reader::open(&api, &source, distance, AtEnd::Stop).await?;
        let decoder = Decoder::new(Position::default(), source.position);
        // A task may write faster than its log is read.
        let remaining = if source.position.is_some() { u64::MAX } else { 2 * bytes };
        let range = Range { reader, decoder, remaining, is_closed: source.position.is_some() };
        Ok::<_, UiError>(stream::try_unfold(Some(range), Range::next))
    };
    stream::once(open).try_flatten().boxed()
}

struct Range {
    reader: Reader,
    decoder: Decoder,
    remaining: u64,
    /// Whether the range has a fixed end. Otherwise the live stream completes its last line.
    is_closed: bool,
}

impl Range {
    async fn next(range: Option<Self>) -> Result<Option<(Batch, Option<Self>)>> {
        let Some(mut range) = range else { return Ok(None) };
        while range.remaining > 0
            && let Some(chunk) = range.reader.next().await?
            && range.decoder.wants(&chunk)
        {
            range.remaining = range.remaining.saturating_sub(chunk.data.len() as u64);
            if let Some(batch) = range.decoder.push(chunk) {
                return Ok(Some((batch, Some(range))));
            }
        }
        let has_read = range.decoder.next != Position::default();
        Ok((range.is_closed && has_read).then(|| (range.decoder.finish(), None)))
    }
}

/// Returns the last lines of a task's stderr, or of its stdout if it has no errors.
pub(crate) async fn last_lines(
    api: &Api,
    alloc: &str,
    task: &str,
    count: usize,
) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for stream in ["stderr", "stdout"] {
        let source = Source { alloc: alloc.into(), task: task.into(), stream, position: None };
        let mut reader = Reader::open(api, &source, EXCERPT_BYTES, AtEnd::Stop).await?;
        let (mut decoder, mut found) = (Decoder::default(), Vec::new());
        // The second chunk is in the next file.
        for _ in 0..2 {
            let batch = reader.next().await?.and_then(|chunk| decoder.push(chunk));
            found.extend(batch.unwrap_or_default().lines);
        }
        found.extend(decoder.finish().lines);
        lines.extend(found.iter().map(Line::text).filter(|line| !line.trim().is_empty()));
        if !lines.is_empty() {
            break;
        }
    }
    Ok(lines.split_off(lines.len().saturating_sub(count)))
}
