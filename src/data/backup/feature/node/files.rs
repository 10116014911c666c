//! Reads the current files of a node's volumes for the leader, which has authorized the caller.

use std::io::{self, BufWriter, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use stead_client::volume::writers::Writers;
use stead_feature::calls::{json_body, within};
use stead_feature::{decode, fail, respond};
use stead_http::Body;
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::Node;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use stead_sys::tree::Entry;
use stead_view::DataSize;
use tokio::sync::watch;

use super::declared::declared;
use super::survey::{self, Survey, with_timeout};
use super::{Local, Progress};
use crate::browse::{live, parse_path};
use crate::feature::{Backups, transfer};
use crate::local::inventory::is_system;
use crate::local::uses::Use;
use crate::manifest::{Item, JobRef};

/// The last segment of the route.
pub(crate) const ROUTE: &str = "files";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const LIST_TIMEOUT: Duration = Duration::from_secs(8);
/// Time for measuring all volumes of a job.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(4);

/// A request of the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    /// Returns all items.
    Items,
    /// Returns the items of a job, each with its size if it can be browsed. The volumes with
    /// the given keys count as the job's.
    Measure(JobRef, Vec<String>),
    List {
        item: Box<Item>,
        path: String,
        after: String,
    },
    Export {
        item: Box<Item>,
        path: String,
    },
}

/// Sends a request from the leader.
pub(crate) async fn call(cx: &Backups, node: &Arc<Node>, query: Query) -> NodeApiResult<Body> {
    let path = format!("client/backup/{ROUTE}?node_id={}", node.id);
    let sent = cx.call_node(node, Method::PUT, &path, json_body(&(query, declared(cx, node))));
    within(RESPONSE_TIMEOUT, format!("node {} does not respond", node.name), Box::pin(sent)).await?
}

pub(crate) async fn serve(cx: &Backups, body: &[u8]) -> NodeApiResult<FeatureResponse> {
    let (query, uses): (Query, Vec<Use>) = decode(body)?;
    let slot = cx.file_readers.take().await?;
    let (local, survey) = inspect(cx, uses).await?;
    match query {
        Query::Items => respond(&survey.items(&local)),
        Query::Measure(job, keys) => {
            let mut items = survey.items(&local);
            items.retain(|item| item.jobs.contains(&job) || keys.contains(&item.volume_key));
            respond(&measure(&survey, items).await)
        }
        Query::List { item, path, after } => {
            let entry = open(&survey, &item, &path).await?;
            let deadline = clock::monotonic() + LIST_TIMEOUT;
            let listed = with_timeout(move || live::list(&entry, &after, deadline)).await;
            respond(&listed.map_err(|it| unreadable(&it))?)
        }
        Query::Export { item, path } => {
            let entry = open(&survey, &item, &path).await?;
            let (reader, writer) = pipe().map_err(|it| unreadable(&it))?;
            let export = blocking(move || {
                let _slot = slot;
                let mut output = BufWriter::with_capacity(transfer::CHUNK_BYTES, writer);
                live::export(&entry, &mut output).and_then(|()| output.flush())
            });
            transfer::respond(cx, reader, async move { export.await.map_err(|it| unreadable(&it)) })
                .await
        }
    }
}

pub(super) async fn inspect(cx: &Backups, uses: Vec<Use>) -> NodeApiResult<(Local<'_>, Survey)> {
    let local = Local::new(cx, watch::channel(Progress::default()).0).await?;
    let local = Local { finds_nested: false, ..local };
    let survey = Box::pin(survey::survey(&local, uses)).await?;
    Ok((local, survey))
}

fn pipe() -> io::Result<(tokio::net::UnixStream, UnixStream)> {
    let (reader, writer) = UnixStream::pair()?;
    reader.set_nonblocking(true)?;
    Ok((tokio::net::UnixStream::from_std(reader)?, writer))
}

async fn measure(survey: &Survey, items: Vec<Item>) -> Vec<(Item, Option<DataSize>)> {
    let share = MEASURE_TIMEOUT / u32::try_from(items.len().max(1)).unwrap_or(u32::MAX);
    let mut measured = Vec::new();
    for item in items {
        let entry = open(survey, &item, "").await.ok();
        let deadline = clock::monotonic() + share;
        let size = with_timeout(move || Ok(entry.map(|it| live::measure(&it, deadline)))).await;
        measured.push((item, size.ok().flatten()));
    }
    measured
}

/// Looks up `path` in a volume that is local data, whether or not its job excludes it from backups.
pub(super) async fn open(survey: &Survey, item: &Item, path: &str) -> NodeApiResult<Entry> {
    let path = parse_path(path).map_err(|text| fail(ErrorKind::Invalid, text))?;
    let volume = survey
        .volumes
        .iter()
        .find(|it| it.item.is_same(item) && it.item.host_path == item.host_path);
    let volume = volume.ok_or_else(|| {
        fail(ErrorKind::NotFound, format!("{} has no current files", item.label()))
    })?;
    if volume.real.is_none() && !volume.item.is_excluded() {
        let text = format!("failed to read {}: {}", item.label(), volume.item.reason);
        return Err(fail(ErrorKind::Conflict, text));
    }
    let (root, writers) = (volume.path().to_owned(), survey.writers.clone());
    with_timeout(move || open_root(&root, &writers)?.open(&path))
        .await
        .map_err(|it| unreadable(&it))
}

fn open_root(path: &Path, writers: &Writers) -> io::Result<Entry> {
    let real = writers.resolve(path)?;
    if is_system(&real) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a job's data"));
    }
    Entry::root(&real)
}

fn unreadable(error: &io::Error) -> NodeApiError {
    let kind = match error.kind() {
        _ if error.raw_os_error().map(Errno::from_raw) == Some(Errno::ELOOP) => {
            return fail(ErrorKind::Invalid, "invalid path: symlinks are not followed");
        }
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => ErrorKind::NotFound,
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidFilename => ErrorKind::Invalid,
        _ => ErrorKind::Internal,
    };
    fail(kind, format!("failed to read the path: {error}"))
}
