//! Answers one request from a backend.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_sys::clock;

use crate::error::ApiError;
use crate::events::Subscription;
use crate::query::Query;
use crate::route::{self, Route};
use crate::types::{Listed, Spec, Usage};
use crate::{Backend, blocking, containers, logs, resources, stats, system};

/// Time between two samples of a container's usage, as in Docker.
const STATS_INTERVAL: Duration = Duration::from_secs(1);
/// Delay between a change and the next comparison of the containers, which batches changes.
const EVENT_DEBOUNCE: Duration = Duration::from_millis(25);

const JSON: &str = "application/json";
const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;
type Shared = Arc<dyn Backend>;
type Chunks = BoxStream<'static, io::Result<Vec<u8>>>;

pub(crate) async fn respond(backend: Shared, method: &Method, uri: &Uri) -> Response<Body> {
    let query = Query::parse(uri.query().unwrap_or_default());
    let result = match route::parse(method, uri.path()) {
        Ok(route) => dispatch(backend, route, query).await,
        Err(error) => Err(error),
    };
    let mut response = result.unwrap_or_else(|error| {
        let mut response = complete(JSON, line(&json!({ "message": error.to_string() })));
        *response.status_mut() = error.status();
        response
    });
    for (name, value) in [
        ("api-version", system::API_VERSION),
        ("ostype", "linux"),
        ("docker-experimental", "false"),
        ("swarm", "inactive"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn dispatch(backend: Shared, route: Route, query: Query) -> Result<Response<Body>, ApiError> {
    let from = &backend;
    match route {
        Route::Ping => Ok(complete("text/plain; charset=utf-8", b"OK".to_vec())),
        Route::Version => Ok(complete(JSON, line(&system::version(&backend.host())))),
        Route::Plugins => Ok(complete(JSON, line(&json!([])))),
        Route::Info => {
            let host = backend.host();
            document(from, move |all| Ok(system::info(&host, all, now()))).await
        }
        Route::DiskUsage => document(from, |all| resources::disk_usage(all, now().0)).await,
        Route::Containers => {
            document(from, move |all| containers::list(all, &query, now().0)).await
        }
        Route::Container(name) => {
            document(from, move |all| containers::find(all, &name).map(containers::inspect)).await
        }
        Route::Images => document(from, move |all| resources::images(all, &query)).await,
        Route::Image(name) => document(from, move |all| resources::image(all, &name)).await,
        Route::Networks => {
            let host = backend.host();
            document(from, move |all| resources::networks(all, &host, &query)).await
        }
        Route::Network(name) => {
            let host = backend.host();
            document(from, move |all| resources::network(all, &host, &name)).await
        }
        Route::Volumes => document(from, move |all| resources::volumes(all, &query)).await,
        Route::Volume(name) => document(from, move |all| resources::volume(all, &name)).await,
        Route::Logs(name) => {
            let (selection, has_timestamps) = (logs::parse(&query)?, query.is_set("timestamps"));
            let lines = backend.logs(&*find(from, name).await?, selection);
            let frames = lines.map_ok(move |lines| logs::frames(&lines, has_timestamps));
            Ok(streamed(MULTIPLEXED, frames.boxed()))
        }
        Route::Stats(name) => {
            let samples = samples(Arc::clone(from), find(from, name).await?);
            if query.flag("stream") != Some(false) {
                return Ok(streamed(JSON, samples));
            }
            // The second sample has a predecessor, from which clients compute the CPU usage.
            let count = if query.is_set("one-shot") { 1 } else { 2 };
            let taken: io::Result<Vec<Vec<u8>>> = samples.take(count).try_collect().await;
            let last = taken.map_err(|error| ApiError::Internal(error.to_string()))?.pop();
            Ok(complete(JSON, last.unwrap_or_default()))
        }
        Route::Events => events(Arc::clone(from), Subscription::parse(&query)?).await,
    }
}

/// Runs `work` with the current containers on the blocking pool.
async fn with_containers<T: Send + 'static>(
    backend: &Shared,
    work: impl FnOnce(Vec<Listed>) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let backend = Arc::clone(backend);
    let result = blocking(move || {
        let listed = |container: crate::Container| Listed {
            networks: backend.networks(&container.spec),
            container,
        };
        Ok(work(backend.containers().into_iter().map(listed).collect()))
    })
    .await;
    result.map_err(|error| ApiError::Internal(error.to_string()))?
}

async fn document(
    backend: &Shared,
    describe: impl FnOnce(&[Listed]) -> Result<Value, ApiError> + Send + 'static,
) -> Result<Response<Body>, ApiError> {
    let bytes = with_containers(backend, move |all| Ok(line(&describe(&all)?))).await?;
    Ok(complete(JSON, bytes))
}

async fn find(backend: &Shared, name: String) -> Result<Arc<Spec>, ApiError> {
    with_containers(backend, move |all| Ok(Arc::clone(&containers::find(&all, &name)?.spec))).await
}

/// Streams a sample per interval. The stream ends with an empty sample once the container has exited.
fn samples(backend: Shared, spec: Arc<Spec>) -> Chunks {
    let next = move |previous: Option<Usage>| {
        let (backend, spec) = (Arc::clone(&backend), Arc::clone(&spec));
        async move {
            let Some(previous) = previous else { return Ok(None) };
            if !previous.time.is_never() {
                tokio::time::sleep(STATS_INTERVAL).await;
            }
            blocking(move || {
                let (usage, empty) = (backend.usage(&spec), Usage::default());
                let (now, before) = usage.as_ref().map_or((&empty, &empty), |it| (it, &previous));
                Ok(Some((line(&stats::encode(&spec, now, before)), usage)))
            })
            .await
        }
    };
    stream::try_unfold(Some(Usage::default()), next).boxed()
}

/// Reads the containers before it responds, so that the client misses no later event.
async fn events(backend: Shared, subscription: Subscription) -> Result<Response<Body>, ApiError> {
    let changed = backend.changed();
    let (first, subscription) = next_events(&backend, subscription).await?;
    let rest = stream::try_unfold((subscription, changed), move |(subscription, changed)| {
        let backend = Arc::clone(&backend);
        async move {
            match subscription.until.map(|until| until.since(now())) {
                Some(left) if left.0 <= 0 => return io::Result::Ok(None),
                Some(left) => {
                    tokio::time::timeout(left.to_std(), changed).await.unwrap_or_default();
                }
                None => changed.await,
            }
            tokio::time::sleep(EVENT_DEBOUNCE).await;
            let changed = backend.changed();
            let next = next_events(&backend, subscription).await;
            let (bytes, subscription) = next.map_err(io::Error::other)?;
            Ok(Some((bytes, (subscription, changed))))
        }
    });
    Ok(streamed(JSON, stream::iter([Ok(first)]).chain(rest).boxed()))
}

async fn next_events(
    backend: &Shared,
    mut subscription: Subscription,
) -> Result<(Vec<u8>, Subscription), ApiError> {
    with_containers(backend, move |all| {
        let all = all.into_iter().map(|it| it.container).collect();
        let bytes = subscription.update(all, now()).iter().flat_map(line).collect();
        Ok((bytes, subscription))
    })
    .await
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}

fn line(value: &Value) -> Vec<u8> {
    format!("{value}\n").into_bytes()
}

fn complete(content_type: &'static str, bytes: Vec<u8>) -> Response<Body> {
    let body = Full::new(Bytes::from(bytes)).map_err(|never| match never {});
    response(content_type, UnsyncBoxBody::new(body))
}

fn streamed(content_type: &'static str, chunks: Chunks) -> Response<Body> {
    let chunks = chunks.try_filter(|bytes| std::future::ready(!bytes.is_empty()));
    let frames = chunks.map_ok(|bytes| Frame::data(Bytes::from(bytes)));
    response(content_type, UnsyncBoxBody::new(StreamBody::new(frames)))
}

fn response(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
