//! `/v1/data/…`: the volumes of a job, and their files on a node or in a backup.
//!
//! A request names a volume with `volume`, `node`, `namespace` and optionally `key`, a backup with
//! `backup` and `target`, and a file with `path`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;
use stead_feature::calls::read_json;
use stead_feature::{Store, fail};
use stead_http::feature_api::{FeatureRequest, FeatureResponse, Resource};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::acl::rules::HostVolumeCapability::{MountReadonly, MountReadwrite};
use stead_model::acl::{Capability, Permission};
use stead_model::host_volume::named_key;
use stead_model::project::GIT_FILES_SUFFIX;
use stead_model::{JobKey, Node};
use stead_operation::{Lease, LeasedVolume};
use stead_project::{Record, volumes_of};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;
use stead_view::{DataCopies, DataCopy, DataListing, DataSize, DataVolume, JobData};

use super::records::Settings;
use super::repository;
use crate::Session;
use crate::catalog::Catalog;
use crate::feature::node::files::{self, Query};
use crate::feature::node::receive::{self, Part};
use crate::feature::{Backups, transfer};
use crate::manifest::{Item, JobRef, Kind, Manifest, Status};
use crate::placement::find_node;
use crate::worker::protocol::ItemPath;

/// Time for which a list of copies waits for each target.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(30);

/// The names of targets, each with one of its backups. Newest first.
type AllBackups = Vec<(String, Manifest)>;

fn namespace<'a>(request: &FeatureRequest<'a>) -> &'a str {
    Some(request.param("namespace")).filter(|it| !it.is_empty()).unwrap_or("default")
}

/// Fails unless the caller could also get the item's files by running a job. A host path needs a
/// management token, because the agent reads it as root.
fn check_reader(request: &FeatureRequest<'_>, item: &Item) -> NodeApiResult<()> {
    let namespace = namespace(request);
    let mut owners = Vec::new();
    let has = |capability| request.allows(Permission::In(namespace, &[capability]));
    let may_mount = if item.volume_key.is_empty() {
        owners.extend(item.jobs.iter().map(|job| Resource::Job(job.id.clone())));
        item.kind == Kind::Dump
    } else if item.volume_key == named_key(namespace, &item.name) {
        owners.push(Resource::NamedVolume(item.name.clone()));
        // A copy outlasts its volume.
        let writers = item.jobs.iter().filter(|job| !item.readers.contains(job));
        owners.extend(writers.map(|job| Resource::Job(job.id.clone())));
        // A named volume without a definition is bound to a host path.
        !item.definition.is_null()
    } else {
        [MountReadonly, MountReadwrite]
            .into_iter()
            .any(|it| request.allows(Permission::HostVolume(&item.name, it)))
    };
    let is_visible = item.namespace.is_empty() || item.namespace == namespace;
    if request.allows(Permission::Management)
        || (is_visible && may_mount && has(Capability::ReadFs) && has(Capability::SubmitJob))
    {
        return request.require_control(namespace, owners);
    }
    let hint = "reading a volume needs read-fs, submit-job and the right to mount it, and a host \
                path needs a management token";
    Err(Error::new(ErrorKind::Denied, "Permission denied").hint(hint).into())
}

fn is_data(item: &Item) -> bool {
    matches!(item.kind, Kind::Volume | Kind::Dump)
}

fn is_named(request: &FeatureRequest<'_>, item: &Item) -> bool {
    is_data(item)
        && item.name == request.param("volume")
        && (item.namespace.is_empty() || item.namespace == namespace(request))
        && ["", item.volume_key.as_str()].contains(&request.param("key"))
}

fn not_found(request: &FeatureRequest<'_>, field: &str) -> NodeApiError {
    fail(ErrorKind::NotFound, format!("{field} `{}` not found", excerpt(request.param(field))))
}

/// Returns the item that the request names, if the caller may read it.
fn select(request: &FeatureRequest<'_>, items: &[Item]) -> NodeApiResult<Item> {
    let is_on_node =
        |it: &Item| [it.node_id.as_str(), it.node_name.as_str()].contains(&request.param("node"));
    let item = items.iter().find(|it| is_named(request, it) && is_on_node(it));
    let item = item.ok_or_else(|| not_found(request, "volume"))?;
    check_reader(request, item)?;
    Ok(item.clone())
}

async fn query<T: DeserializeOwned>(
    cx: &Backups,
    store: &Store,
    node: &Arc<Node>,
    query: Query,
) -> NodeApiResult<T> {
    let request = async { read_json(files::call(cx, node, query).await?).await };
    repository::on_node(store, node, Box::pin(request)).await
}

/// Reads all targets. The errors omit their cause, which can quote a target's URL.
async fn read_backups(cx: &Backups, store: &Store) -> NodeApiResult<(AllBackups, Vec<String>)> {
    let (mut all, mut errors) = (AllBackups::new(), Vec::new());
    for settings in Settings::all(store)? {
        let read = Box::pin(repository::read_catalog(cx, &settings));
        if let Ok(Ok(catalog)) = tokio::time::timeout(CATALOG_TIMEOUT, read).await {
            let intact = catalog.backups.iter().filter(|it| catalog.fault_of(it).is_none());
            all.extend(intact.map(|it| (settings.name.clone(), it.clone())));
        } else {
            errors.push(format!("failed to read the backup target {}", settings.name));
        }
    }
    all.order_by_key(|(_, backup)| Reverse((backup.started, backup.index)));
    Ok((all, errors))
}

fn is_own(store: &Store, backup: &Manifest) -> bool {
    backup.cluster_id == store.0.state().cluster_id().unwrap_or_default()
}

/// The namespaces of another cluster that shares the repository are not the caller's.
fn may_open(request: &FeatureRequest<'_>, store: &Store, backup: &Manifest) -> bool {
    is_own(store, backup) || request.allows(Permission::Management)
}

fn copy(target: &str, backup: &Manifest, item: &Item) -> DataCopy {
    DataCopy {
        target: target.to_owned(),
        backup_id: backup.id.clone(),
        time: backup.started,
        node_name: item.node_name.clone(),
        size_bytes: item.size_bytes,
        fault: if item.status == Status::Saved { String::new() } else { item.reason.clone() },
    }
}

pub(crate) async fn volumes(cx: &Backups, request: &FeatureRequest<'_>) -> NodeApiResult<JobData> {
    let job =
        JobRef { namespace: namespace(request).to_owned(), id: request.param("job").to_owned() };
    if !request.allows(Permission::In(&job.namespace, &[Capability::ReadJob])) {
        return Err(fail(ErrorKind::Denied, "Permission denied"));
    }
    let store = &cx.store()?;
    let (nodes, mut requests) = (repository::nodes(store), Vec::new());
    // A project keeps its volumes after a purge of its job.
    let key = JobKey::new(job.namespace.as_str(), job.id.as_str());
    let owned = volumes_of(&Record::read(store, &key)?)?;
    for node in &nodes {
        let here = owned.iter().filter(|it| it.node_id.as_str() == node.id.as_str());
        let keys = here.map(|it| named_key(&job.namespace, &it.name)).collect();
        requests.push(query::<Vec<(Item, Option<DataSize>)>>(
            cx,
            store,
            node,
            Query::Measure(job.clone(), keys),
        ));
    }
    let (measured, backups) = tokio::join!(join_all(requests), read_backups(cx, store));
    let (mut backups, target_errors) = backups?;
    backups.retain(|(_, backup)| is_own(store, backup));
    let mut found: Vec<(Item, Option<DataSize>)> = Vec::new();
    let mut node_errors = Vec::new();
    for result in measured {
        match result {
            Ok(items) => found.extend(items),
            Err(error) => node_errors.push(error.text),
        }
    }
    // The dumps of a stopped job, and the volumes of a node that is down, are only in backups.
    let saved = backups.iter().flat_map(|(_, backup)| backup.saved());
    for item in saved.filter(|it| is_data(it) && it.jobs.contains(&job)) {
        if !found.iter().any(|(known, _)| item.is_namesake(known)) {
            found.push((Item { reason: String::new(), ..item.clone() }, None));
        }
    }
    let current = Manifest {
        items: found.iter().map(|(item, _)| item.clone()).collect(),
        ..Manifest::default()
    };
    let view = |(item, size): (Item, Option<DataSize>)| DataVolume {
        last_backup: backups.iter().find_map(|(target, backup)| {
            let good = backup.copy_of(&item, &current).filter(|it| it.status == Status::Saved)?;
            Some(copy(target, backup, good))
        }),
        may_read: check_reader(request, &item).is_ok(),
        kind: item.kind.as_str().to_owned(),
        name: item.name,
        namespace: item.namespace,
        key: item.volume_key,
        node_name: item.node_name,
        size,
        reason: item.reason,
    };
    Ok(JobData { volumes: found.into_iter().map(view).collect(), node_errors, target_errors })
}

/// Returns the copies of a volume from all nodes, because it may have moved.
pub(crate) async fn copies(
    cx: &Backups,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<DataCopies> {
    let volume = Resource::NamedVolume(request.param("volume").to_owned());
    request.require_control(namespace(request), [volume])?;
    let store = &cx.store()?;
    let (backups, target_errors) = read_backups(cx, store).await?;
    let mut copies = Vec::new();
    for (target, backup) in backups.iter().filter(|(_, it)| may_open(request, store, it)) {
        let held = backup.items.iter().filter(|it| !it.snapshot.is_empty());
        let named = held.filter(|it| is_named(request, it) && check_reader(request, it).is_ok());
        copies.extend(named.map(|item| copy(target, backup, item)));
    }
    Ok(DataCopies { copies, target_errors })
}

async fn open_live(
    cx: &Backups,
    store: &Store,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<(Arc<Node>, Box<Item>)> {
    let name = request.param("node");
    let node = find_node(&store.0.state(), name, name).ok_or_else(|| not_found(request, "node"))?;
    let items: Vec<Item> = query(cx, store, &node, Query::Items).await?;
    Ok((node, Box::new(select(request, &items)?)))
}

async fn open_backup(
    cx: &Backups,
    store: &Store,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<(Session, ItemPath, DataCopy)> {
    let settings = Settings::of_target(store, request.param("target"))?;
    let mut session = Box::pin(repository::open(cx, &settings)).await?;
    let catalog = Box::pin(Catalog::read(&mut session)).await?;
    let backup = catalog
        .backups
        .iter()
        .find(|it| it.id == request.param("backup") && may_open(request, store, it));
    let backup = backup.ok_or_else(|| not_found(request, "backup"))?;
    let item = select(request, &backup.items)?;
    if item.snapshot.is_empty() {
        return Err(fail(
            ErrorKind::NotFound,
            format!("the backup lacks {}: {}", item.label(), item.reason),
        ));
    }
    Ok((session, ItemPath::new(&item, request.param("path")), copy(&settings.name, backup, &item)))
}

pub(crate) async fn list(cx: &Backups, request: &FeatureRequest<'_>) -> NodeApiResult<DataListing> {
    let (store, after) = (&cx.store()?, request.param("after").to_owned());
    if request.param("backup").is_empty() {
        let (node, item) = open_live(cx, store, request).await?;
        let path = request.param("path").to_owned();
        return query(cx, store, &node, Query::List { item, path, after }).await;
    }
    let _slot = cx.backup_readers.take().await?;
    let (mut session, at, copy) = open_backup(cx, store, request).await?;
    let listing = session.list_page(at, after).await?;
    Ok(DataListing { copy: Some(copy), ..listing })
}

/// Streams a file, or a directory as a tar archive.
pub(crate) async fn download(
    cx: &Backups,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    if request.param("backup").is_empty() {
        let (node, item) = open_live(cx, store, request).await?;
        let path = request.param("path").to_owned();
        let body = files::call(cx, &node, Query::Export { item, path }).await?;
        let chunks = body.into_data_stream().map_err(|_| transfer::interrupted());
        return Ok(FeatureResponse::Stream(transfer::CONTENT_TYPE, chunks.boxed()));
    }
    let slot = cx.backup_readers.take().await?;
    let (mut session, at, _) = open_backup(cx, store, request).await?;
    let (reader, mut writer) = tokio::io::duplex(transfer::CHUNK_BYTES);
    let export = Box::pin(async move {
        let exported = session.export(at, &mut writer).await;
        drop((writer, session, slot));
        Ok(exported?)
    });
    transfer::respond(cx, reader, export).await
}

/// Fails unless a reader of the item may also write it now.
fn check_writer(request: &FeatureRequest<'_>, store: &Store, item: &Item) -> NodeApiResult<()> {
    let is_named = item.volume_key == named_key(&item.namespace, &item.name);
    if !is_named && !request.allows(Permission::Management) {
        return Err(fail(ErrorKind::Denied, "an upload to a host volume needs the role Admin"));
    }
    let mut wanted = Lease::default();
    for job in &item.jobs {
        // A job that only reads the volume may still run its files.
        request.require_control(&job.namespace, [Resource::Job(job.id.clone())])?;
        wanted.jobs.insert(JobKey::new(job.namespace.as_str(), job.id.as_str()));
    }
    if is_named && item.name.ends_with(GIT_FILES_SUFFIX) {
        return Err(Error::conflict("these files come from git").hint("push a commit").into());
    }
    for name in [item.name.clone(), item.host_path.clone()] {
        wanted.volumes.insert(LeasedVolume { namespace: item.namespace.clone(), name });
    }
    let holder = Lease::all(&store.0.state()).into_iter().find(|it| it.overlap(&wanted).is_some());
    holder.map_or(Ok(()), |lease| {
        let text = format!("the volume is locked by {}", lease.holder());
        Err(Error::conflict(text).hint("retry when it has finished").into())
    })
}

/// Passes a file, or one part of it, to the volume's node.
pub(crate) async fn upload(
    cx: &Backups,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<serde_json::Value> {
    let store = &cx.store()?;
    let (node, item) = open_live(cx, store, request).await?;
    check_writer(request, store, &item)?;
    let number = |name: &str, default: u64| match request.param(name) {
        "" => Ok(default),
        text => text.parse().map_err(|_| fail(ErrorKind::Invalid, format!("invalid {name}"))),
    };
    let part = Part {
        item,
        path: request.param("path").to_owned(),
        id: request.param("id").to_owned(),
        offset: number("offset", 0)?,
        size: number("size", request.body.len() as u64)?,
        is_last: request.param("more") != "true",
        replaces: request.param("replace") == "true",
    };
    receive::call(cx, &node, part, request.body).await
}
