//! Streams complete logs as one file, with their bytes unchanged.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use stead_sys::text::escape_controls;

use super::position::Position;
use super::reader::{AtEnd, Reader};
use super::source::Source;
use crate::api::Api;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::response;

/// If several sources have output, each follows a heading, as with `tail`.
pub(super) async fn download(cx: Context, _: Parts) -> Result<Response> {
    let sources = Source::all(&cx.query)?;
    let mut probes = Vec::new();
    for source in &sources {
        probes.push(end(&cx.api, source));
    }
    let ends = futures::future::join_all(probes).await;
    if let Some(Err(error)) = ends.first().filter(|_| ends.iter().all(Result::is_err)) {
        return Err(error.clone());
    }
    let logs = sources.into_iter().zip(ends);
    let logs: Vec<_> = logs.filter_map(|(source, end)| Some((source, end.transpose()?))).collect();
    let has_headings = logs.len() > 1;
    let mut parts = Vec::new();
    for (source, end) in logs {
        let (id, stream) = (format::short_id(&source.alloc), source.stream);
        let heading = format!("==> {id} {} {stream} <==", source.task);
        let gap = if parts.is_empty() { "" } else { "\n" };
        if has_headings {
            parts.push(text(format!("{gap}{}\n", escape_controls(&heading, &[]))));
        }
        parts.push(match end {
            Ok(end) => contents(cx.api.clone(), source, end),
            Err(error) => text(format!("Failed to read this log: {}\n", error.message)),
        });
    }
    let name = Some(cx.query.get("name")).filter(|name| !name.is_empty()).unwrap_or("task");
    let name = format!("{}.log", format::truncate(name, 100));
    Ok(response::download(&name, Body::from_stream(stream::iter(parts).flatten())))
}

/// Returns the current end of a log, or `None` if it is empty. The download stops there, because
/// a task may write faster than the browser reads.
async fn end(api: &Api, source: &Source) -> Result<Option<Position>> {
    let chunk = Reader::open(api, source, 1, AtEnd::Stop).await?.next().await?;
    Ok(chunk.map(|chunk| chunk.end()))
}

fn text(text: String) -> BoxStream<'static, Result<Vec<u8>>> {
    stream::iter([Ok(text.into_bytes())]).boxed()
}

fn contents(api: Api, source: Source, end: Position) -> BoxStream<'static, Result<Vec<u8>>> {
    let next = move |mut reader: Reader| async move {
        let chunk = reader.next().await?.filter(|chunk| chunk.start < end);
        Ok::<_, UiError>(chunk.map(|mut chunk| (chunk.take(chunk.len_before(end)).data, reader)))
    };
    let open = async move { Reader::open(&api, &source, u64::MAX, AtEnd::Stop).await };
    stream::once(open).map_ok(move |reader| stream::try_unfold(reader, next)).try_flatten().boxed()
}
