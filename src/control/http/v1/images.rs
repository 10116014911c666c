//! `/v1/client/images…`: the image store of a node. Nomad has no equivalent.
//!
//! ```text
//! GET    images                            [{ID, References, Size, Layers, InUse, Users, StoredAt}]
//! GET    images/inspect?image=…            {Platform, ExposedPorts, Volumes, HasHealthcheck}
//! GET    images/digest?image=…             {Digest}
//! PUT    images/pull   {Reference, …}      events
//! PUT    images/load   an archive          events      ?name= names its only image
//! PUT    images/load?path=/on/the/node     events
//! DELETE images?image=…[&platform=…]       {Images, Layers, Bytes}
//! PUT    images/gc                         {Images, Layers, Bytes}
//! ```
//!
//! `?node_id=` selects another node. Events are streamed as newline-delimited JSON, and the last is
//! `Images` or `Error`. Archives are streamed and never buffered in memory.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::{Request, header};
use axum::response::{IntoResponse as _, Response};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::Serialize;
use serde_json::json;
use stead_model::Timestamp;

use super::client::check_node;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::image_api::{ImageApi, ImageDetails, ImageEvents, ImageInfo, PullRequest};
use crate::middleware::min_rate::{self, MinRateBody};
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Time limit for discarding the rest of a rejected archive, so that the client gets to read the
/// error.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListedImage {
    #[serde(flatten)]
    image: ImageInfo,
    #[serde(flatten)]
    details: Option<ImageDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stored_at: Option<String>,
}

pub(crate) fn list(cx: &Context, query: &Query) -> HandlerResult {
    let store = store(cx, query)?;
    let listed = |image: ImageInfo| ListedImage {
        details: store.details(&image.id),
        stored_at: store.stored_at(&image.id).map(Timestamp::rfc3339),
        image,
    };
    response::plain(query, &store.list().into_iter().map(listed).collect::<Vec<_>>())
}

fn image(query: &Query) -> Result<&str, HttpError> {
    query.non_empty("image").ok_or_else(|| HttpError::bad_request("must provide an image"))
}

pub(crate) async fn inspect(cx: &Context, query: &Query) -> HandlerResult {
    let platform = query.non_empty("platform").unwrap_or_default();
    response::plain(query, &store(cx, query)?.inspect(image(query)?, platform).await?)
}

pub(crate) async fn digest(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &json!({ "Digest": store(cx, query)?.resolve(image(query)?).await? }))
}

pub(crate) async fn remove(cx: &Context, query: &Query) -> HandlerResult {
    let image = image(query)?;
    response::plain(query, &store(cx, query)?.remove(image, query.non_empty("platform")).await?)
}

pub(crate) async fn pull(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let request: PullRequest = body::decode(body)?;
    let (store, is_unchanged) = (store(cx, query)?, query.non_empty("unchanged") == Some("true"));
    let events = if is_unchanged { store.pull_unchanged(request) } else { store.pull(request) };
    let events = events.await?;
    Ok(event_response(events))
}

pub(crate) async fn gc(cx: &Context, query: &Query) -> HandlerResult {
    let removed = store(cx, query)?.gc().await?;
    response::plain(query, &removed)
}

/// Returns the image store of the local node.
fn store<'a>(cx: &'a Context, query: &Query) -> Result<&'a dyn ImageApi, HttpError> {
    check_node(cx, query)?;
    let no_node = "this agent is not a client and has no image store: select a client with `-address`, or \
                   with `node_id` in the API";
    cx.local().map_err(|_| HttpError::not_implemented(no_node))?.images().map_err(Into::into)
}

/// `PUT /v1/client/images/load`.
pub(crate) async fn load(cx: &Context, request: Request<Body>, query: &Query) -> HandlerResult {
    let name = query.non_empty("name");
    let events = match (query.non_empty("path"), store(cx, query)) {
        (Some(path), Ok(images)) => Ok(images.load(path, name).await?),
        (None, Ok(images)) => receive(images, request.into_body(), name).await,
        (_, Err(error)) => {
            drain(request.into_body().into_data_stream()).await;
            Err(error)
        }
    };
    Ok(event_response(events?))
}

/// `PUT /v1/client/images/build`. `stead_builder` defines the body and the events.
pub(crate) async fn build(cx: &Context, request: Request<Body>, query: &Query) -> HandlerResult {
    store(cx, query)?;
    let body = request.into_body().into_data_stream().map_err(std::io::Error::other);
    let body = MinRateBody::new(body, min_rate::UPLOAD);
    let upload =
        futures::stream::unfold(body, |mut body| async { Some((body.next().await?, body)) });
    let events = cx.local()?.build(upload.boxed()).await?;
    let events = Body::from_stream(events.map(Ok::<_, std::convert::Infallible>));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], events).into_response())
}

async fn receive(
    images: &dyn ImageApi,
    body: Body,
    name: Option<&str>,
) -> Result<ImageEvents, HttpError> {
    // The body stays owned here, so that it can be drained if the store rejects the archive.
    let (sender, receiver) = futures::channel::mpsc::channel(1);
    let archive = receiver.boxed();
    let body = body.into_data_stream().map_err(std::io::Error::other);
    let mut body = MinRateBody::new(body, min_rate::UPLOAD);
    let feed = async {
        let mut sender = sender;
        while let Some(chunk) = body.next().await {
            let failed = chunk.is_err();
            if futures::SinkExt::send(&mut sender, chunk).await.is_err() || failed {
                break;
            }
        }
        drop(sender);
        body.into_inner()
    };
    let (body, received) = futures::join!(feed, images.receive(archive, name));
    if let Err(error) = &received {
        tracing::info!(error = %error.text, "image archive rejected");
        drop(tokio::time::timeout(DRAIN_TIMEOUT, body.for_each(|_| std::future::ready(()))).await);
    }
    Ok(received?)
}

async fn drain(body: BodyDataStream) {
    drop(tokio::time::timeout(DRAIN_TIMEOUT, body.for_each(|_| std::future::ready(()))).await);
}

/// Streams events as newline-delimited JSON.
fn event_response(events: ImageEvents) -> Response {
    let lines = events.map(|event| {
        let frame = match event {
            Ok(event) => json!(event),
            Err(error) => json!({ "Error": error.text }),
        };
        Ok::<_, std::convert::Infallible>(Bytes::from(format!("{frame}\n")))
    });
    let kind = [(header::CONTENT_TYPE, "application/x-ndjson")];
    (kind, Body::from_stream(lines)).into_response()
}
