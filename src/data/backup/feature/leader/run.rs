//! Runs one backup: the cluster state, the job definitions, each node, and last the manifest.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobSubmission;
use stead_model::{Job, Node};
use stead_sys::error::ErrorKind;
use stead_sys::tasks;
use tokio::io::AsyncRead;
use tokio::sync::Notify;
use tokio_util::io::StreamReader;

use super::queue::Operation;
use super::records::{self, Settings};
use super::repository::{self, Scratch};
use super::review::{Start, review};
use super::{deployments, former, images};
use crate::catalog::{self, Catalog};
use crate::details::{Details, Document};
use crate::feature::{Backups, node};

use crate::manifest::{self, Item, JobRef, Kind, Manifest, Status};
use crate::{Label, Saved, Session, Source, placement};

/// Time for which the leader's worker holds its memory and connection while the nodes upload.
const MAX_IDLE: Duration = Duration::from_secs(10);
/// Path of the files of an agent without a client.
const SERVER_PATH: &str = "/stead/node";

/// An element of the file with the job definitions.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Definition {
    pub job: Job,
    pub submission: Option<JobSubmission>,
}

/// Creates a backup, and returns its summary. Items that failed are in the operation's error.
/// `index` is the Raft index at the start of the operation.
pub(super) async fn back_up(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    operation: &Operation,
    index: u64,
) -> NodeApiResult<String> {
    let mut manifest = Manifest {
        format: manifest::FORMAT,
        id: operation.id.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: store.0.state().cluster_id().unwrap_or_default().to_owned(),
        leader: cx.config.name.clone(),
        servers: store.0.raft().members().len(),
        started: operation.view().started,
        index,
        ..Manifest::default()
    };
    operation.phase("saving the cluster state");
    let (start, unfinished) = (Start::read(store), deployments::unfinished(cx, store));
    for job in &start.jobs {
        former::remember(store, job).await;
    }
    // Each of the two derives a key.
    let open = Box::pin(repository::open(cx, settings));
    let (session, state) = tokio::join!(open, cx.save_snapshot(settings.key.expose()));
    let (mut session, state, definitions) = (session?, state?, definitions(store));
    let state = StreamReader::new(state.into_data_stream().map_err(io::Error::other));
    let (uploaded, id) = (Notify::new(), &operation.id);
    let own = Box::pin(async {
        let mut items = vec![save_state(&mut session, state, id).await?];
        items.push(save_jobs(&mut session, definitions, id).await?);
        if cx.node.is_none() {
            items.push(save_server(cx, store, &mut session, id).await?);
        }
        NodeApiResult::Ok((items, read_earlier(session, &uploaded).await))
    });
    let nodes = save_nodes(cx, store, settings, operation, &mut manifest);
    let (own, details) = tokio::join!(own, Box::pin(nodes.inspect(|_| uploaded.notify_one())));
    let (items, (earlier, session)) = own?;
    manifest.items.splice(..0, items);

    manifest.items.extend(unfinished);

    operation.phase("saving the manifest");
    manifest.finished = now();
    let mut session = match session {
        Some(session) => session,
        None => repository::open(cx, settings).await?,
    };
    let earlier = match earlier {
        Some(catalog) => catalog,
        None => Catalog::read(&mut session).await?,
    };
    date_after(&mut manifest, &earlier.backups);
    let mut backup = Document { manifest, details };
    let notices = Box::pin(review(cx, store, &mut session, &earlier, &start, &mut backup)).await?;
    catalog::write(&mut session, &backup).await?;
    for item in backup.manifest.saved().filter(|it| it.reason == crate::loader::NOT_LOADABLE) {
        let last = earlier.backups.iter().flat_map(Manifest::saved).find(|it| it.is_namesake(item));
        if last.is_none_or(|it| it.reason != item.reason) {
            let hint =
                "hint: if it is such a database, replace the command with `postgres` or `mariadb`";
            operation.warn(format!("{}: {}; {hint}", item.label(), item.reason));
        }
    }
    for notice in notices {
        notice.send(cx, operation).await;
    }
    // The next backup retries.
    drop(former::expire(store, &backup.manifest).await);
    Ok(report(store, &backup.manifest, operation).await)
}

/// Keeps a backup from sorting before older ones after the clock was set back. Restores and prunes
/// rely on that order. A date far in the future is ignored: all later backups would share its day.
fn date_after(manifest: &mut Manifest, earlier: &[Manifest]) {
    let limit = manifest.started + stead_sys::timeline::MAX_UNSEEN_ERROR / 1_000_000_000;
    let own = earlier.iter().filter(|it| it.cluster_id == manifest.cluster_id);
    let latest = own.map(|it| it.started).filter(|time| *time <= limit).max();
    let behind = latest.map_or(0, |time| time.saturating_sub(manifest.started).max(0));
    manifest.started += behind;
    manifest.finished += behind;
}

/// Reads the earlier backups while the nodes upload. Returns the session too if they finish soon.
async fn read_earlier(
    mut session: Session,
    uploaded: &Notify,
) -> (Option<Catalog>, Option<Session>) {
    let catalog = Catalog::read(&mut session).await.ok();
    if catalog.is_some() && tokio::time::timeout(MAX_IDLE, uploaded.notified()).await.is_ok() {
        return (catalog, Some(session));
    }
    session.close().await;
    (catalog, None)
}

/// Adds the items of all nodes to the manifest.
async fn save_nodes(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    operation: &Operation,
    manifest: &mut Manifest,
) -> Details {
    let mut details = Details::default();
    for node in repository::nodes(store) {
        let mut items = save_node(cx, store, settings, &node, operation).await;
        match repository::on_node(store, &node, node::describe(cx, &node, &items)).await {
            Ok(mut found) => {
                let saved =
                    Box::pin(images::save(cx, settings, &node, operation, &mut found)).await;
                images::record(&mut items, &node, saved);
                details.local_images.extend(found.local_images);
                details.places.extend(found.places);
                details.images.extend(found.images);
            }
            Err(error) => items.extend(unchecked(&items, &error.text)),
        }
        manifest.items.extend(items);
    }
    details
}

/// Returns the item that makes the backup partial if a node has saved data without describing it.
/// A node of version 0.2.0 does so, and also omits nested mounts and ignores failures of dumps.
fn unchecked(items: &[Item], cause: &str) -> Option<Item> {
    let saved = items.iter().find(|it| it.kind != Kind::Node && it.status == Status::Saved)?;
    Some(Item {
        name: "nested mounts".to_owned(),
        node_id: saved.node_id.clone(),
        node_name: saved.node_name.clone(),
        status: Status::Failed,
        reason: format!(
            "failed to check the node's disks: {cause}; hint: upgrade the node if it runs an \
             older release"
        ),
        ..Item::default()
    })
}

/// Returns the summary of an interrupted backup if it wrote its manifest. That is always so in a
/// cluster that was restored from it, because the state is saved while the backup runs.
pub(crate) async fn find(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    operation: &Operation,
) -> NodeApiResult<String> {
    operation.phase("looking for the manifest");
    let catalog = repository::read_catalog(cx, settings).await?;
    let Some(manifest) = catalog.backups.iter().find(|backup| backup.id == operation.id) else {
        let text = "the backup was interrupted by a restart or a change of the leader";
        return Err(fail(ErrorKind::Unavailable, text));
    };
    operation.update(|view| view.finished = manifest.finished.min(now()));
    Ok(report(store, manifest, operation).await)
}

/// Transfers the result of a backup to its operation and to the status.
async fn report(store: &Store, manifest: &Manifest, operation: &Operation) -> String {
    if let Err(error) = records::put_items(store, manifest).await {
        operation.warn(format!("failed to store the list of items: {error}"));
    }
    let describe = |item: &Item| format!("{}: {}", item.label(), item.reason);
    let failed = manifest.items.iter().filter(|item| item.status == Status::Failed);
    let failed: Vec<String> = failed.map(describe).collect();
    let is_notable = |item: &&Item| {
        item.status == Status::Saved && !["", crate::loader::NOT_LOADABLE].contains(&&*item.reason)
    };
    operation.update(|view| {
        (view.size_bytes, view.added_bytes) = (manifest.size_bytes(), manifest.added_bytes());
        view.warnings.extend(failed.iter().skip(1).cloned());
        view.warnings.extend(manifest.items.iter().filter(is_notable).map(describe));
        view.error = match failed.as_slice() {
            [] => String::new(),
            [only] => format!("failed to save {only}"),
            [first, rest @ ..] => format!("failed to save {} items, first {first}", rest.len() + 1),
        };
    });
    let counts = ["node", "volume", "file", "dump"]
        .map(|noun| (manifest.saved().filter(|it| it.noun() == noun).count(), noun));
    let shown =
        counts.into_iter().filter(|(count, noun)| *count > 0 || matches!(*noun, "node" | "volume"));
    let parts: Vec<String> = shown.map(|(count, noun)| counted(count, noun)).collect();
    let uncovered: Vec<&str> =
        manifest.items.iter().filter(|it| it.is_uncovered()).map(|it| it.name.as_str()).collect();
    let rest = if uncovered.is_empty() {
        String::new()
    } else {
        format!("; {}: {}", manifest::NOT_COVERED, uncovered.join(", "))
    };
    format!("Saved the cluster state, {}{rest}", parts.join(", "))
}

/// Returns a number with its noun, as in `2 nodes`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

async fn save_state(
    session: &mut Session,
    state: impl AsyncRead + Send + Unpin,
    id: &str,
) -> NodeApiResult<Item> {
    let label = label(id, Kind::State.as_str(), manifest::STATE_PATH);
    let saved = session.save_stream(&label, state, |_| {}).await?;
    Ok(Item { is_file: true, ..item(Kind::State, label, saved) })
}

fn definitions(store: &Store) -> Vec<Definition> {
    let state = store.0.state();
    let define = |job: &Arc<Job>| Definition {
        job: Job::clone(job),
        submission: state.job_submission(&job.key(), job.version).map(|it| (**it).clone()),
    };
    state.jobs().filter(|job| job.parent_id.is_empty()).map(define).collect()
}

async fn save_jobs(
    session: &mut Session,
    definitions: Vec<Definition>,
    id: &str,
) -> NodeApiResult<Item> {
    let label = label(id, Kind::Jobs.as_str(), manifest::JOBS_PATH);
    let saved = session.save_bytes(&label, &encode(&definitions)?).await?;
    let name = |it: Definition| JobRef { namespace: it.job.namespace, id: it.job.id };
    let jobs = definitions.into_iter().map(name).collect();
    Ok(Item { is_file: true, jobs, ..item(Kind::Jobs, label, saved) })
}

/// Saves the configuration and identity of this agent, which has no client to do it.
async fn save_server(
    cx: &Backups,
    store: &Store,
    session: &mut Session,
    id: &str,
) -> NodeApiResult<Item> {
    let scratch = Scratch::create(store).await?;
    let (recovery, dir) = (Arc::clone(&cx.recovery), scratch.path().to_owned());
    let staged =
        tasks::blocking(move || recovery.stage_host(&dir).and_then(|()| dir.canonicalize())).await;
    let dir = staged.map_err(|error| Scratch::error(&error))?;
    let node_name = cx.config.name.clone();
    let label = Label { host: node_name.clone(), ..label(id, Kind::Node.as_str(), SERVER_PATH) };
    let source = Source::Directory { dir, excludes: Vec::new(), origin: None };
    let saved = session.save(&label, &source, |_| {}).await?;
    Ok(Item { node_name, ..item(Kind::Node, label, saved) })
}

/// Has a node upload its items. If the request fails, one failed item stands for all of them.
async fn save_node(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    node: &Arc<Node>,
    operation: &Operation,
) -> Vec<Item> {
    operation.phase(format!("{}: starting", node.name));
    let progress = |progress: node::Progress| {
        operation.phase(format!("{}: {}", node.name, progress.phase));
        operation.progress(progress.done, progress.total);
    };
    let repository = settings.repository();
    let request = node::backup(cx, node, &repository, &operation.id, progress);
    repository::on_node(store, node, request).await.unwrap_or_else(|error| {
        let state = store.0.state();
        let jobs = state.jobs().filter(|job| placement::depends_on(&state, job, &node.id));
        let jobs: BTreeSet<JobRef> = jobs
            .map(|job| job.key())
            .map(|key| JobRef { namespace: key.namespace.to_string(), id: key.id.to_string() })
            .collect();
        let is_down = state.node(&node.id).is_none_or(|it| !placement::is_alive(it));
        let (status, reason) = if is_down && jobs.is_empty() && node.host_volumes.is_empty() {
            (Status::Skipped, manifest::IDLE_NODE.to_owned())
        } else if is_down {
            (
                Status::Failed,
                format!("{}; hint: if it is gone for good, run `stead node remove`", error.text),
            )
        } else {
            (Status::Failed, error.text)
        };
        vec![Item {
            kind: Kind::Node,
            node_id: node.id.to_string(),
            node_name: node.name.clone(),
            jobs: jobs.into_iter().collect(),
            status,
            reason,
            ..Item::default()
        }]
    })
}

fn label(id: &str, kind: &str, path: &str) -> Label {
    let host = manifest::CLUSTER_HOST.to_owned();
    Label { host, path: path.to_owned(), tags: manifest::tags(id, kind) }
}

fn item(kind: Kind, label: Label, saved: Saved) -> Item {
    Item {
        kind,
        status: Status::Saved,
        snapshot: saved.snapshot,
        path: label.path,
        size_bytes: saved.bytes,
        added_bytes: saved.added_bytes,
        ..Item::default()
    }
}

fn encode(value: &impl Serialize) -> NodeApiResult<Vec<u8>> {
    serde_json::to_vec_pretty(value)
        .map_err(|error| fail(ErrorKind::Internal, format!("failed to encode JSON: {error}")))
}
