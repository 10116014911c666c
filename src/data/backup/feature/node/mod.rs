//! A node's part of backups and updates, behind `PUT /v1/client/backup/*`.
//!
//! ```text
//! remote.rs (leader) ──▶ serve ──▶ survey.rs    the node's volumes and their users
//!                                  upload.rs    backup: capture.rs or dump.rs, then the worker
//!                                  snapshots.rs snapshot, beside the volume
//!                                  download.rs  the same from a backup, with destination.rs and patch.rs
//!                                  swap.rs      swap, undo, commit, and recovery after a crash
//!                                  trash.rs     list, stage and delete the entries of the trash
//! ```
//!
//! Each response is a stream of [`Event`]s, one JSON document per line. Closing it cancels a request,
//! except one that changes a volume.

mod allocations;
mod capture;
#[doc(hidden)]
pub mod change;
mod declared;
mod describe;
mod destination;
mod download;
mod dump;
mod extent;
pub(super) mod files;
mod images;
mod in_volume;
mod journal;
mod leftovers;
mod load;
mod patch;
mod protocol;
pub(super) mod receive;
mod remote;
mod snapshots;
mod space;
mod spared;
mod stage;
mod stores;
mod survey;
mod swap;
mod test_restore;
mod trash;
mod unpack;
mod upload;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::{Value, json};
use stead_client::ClientEndpoint;
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use tokio::sync::{OwnedMutexGuard, mpsc, watch};

pub use self::capture::{PauseLimit, is_being_replaced, pause_writers};
pub(crate) use self::destination::{Piece, Wanted};
pub(crate) use self::download::{Order, Staging};
pub(crate) use self::images::ImageRequest;
pub(crate) use self::load::DumpStep;
use self::protocol::{Event, Request};
pub(crate) use self::protocol::{Progress, Repository};
#[doc(hidden)]
pub use self::remote::directory_targets;
pub(super) use self::remote::{
    backup, copies, describe, download, dump_step, images, load_dump, probe, test_restore,
};
pub use self::remote::{
    commit, empty_trash, inventory, pending, roll_back_failed_update, snapshot, stage_trash, swap,
    swap as rollback, trash, undo, written_by,
};
pub use self::survey::{Mounted, User, active_users, escaped_dirs, running, users};
pub(crate) use self::test_restore::Tested;
pub(super) use self::trash::maintain as maintain_trash;
pub(super) use self::upload::shared_disk;
pub use self::written::WrittenItem;
use super::Backups;
#[doc(hidden)]
pub use super::leader::project_files::{AppDirectory, app_directories};
use crate::local::inventory::Volume;
use crate::local::paths;
use stead_feature::{decode, fail};

/// Interval of the progress events, which also show that the node is alive.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Start of the IDs of the client's holds that belong to moves, which a recovery must keep.
pub const MOVE_HOLD_PREFIX: &str = "move.";
/// ID of the local work of a backup. It is not valid in a request.
const BACKUP_ID: &str = "backup.run";

/// The state in memory.
#[derive(Debug, Default)]
pub(crate) struct Volumes {
    /// By ID of the operation.
    locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    /// Held while tasks are paused.
    pause: tokio::sync::Mutex<()>,
    /// The IDs of the disposable operations whose copies await their last pass.
    warm: Mutex<BTreeSet<String>>,
}

impl Volumes {
    fn warm(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.warm.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn lock(&self, id: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(id).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(id.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

/// The context of one request on the node.
struct Local<'a> {
    cx: &'a Backups,
    client: &'a ClientEndpoint,
    /// Holds the journals and, by default, the copies. It exists and has no symlinks.
    dir: PathBuf,
    progress: watch::Sender<Progress>,
    /// The directories of all backup targets.
    targets: Vec<PathBuf>,
    repositories: Vec<Repository>,
    /// Whether a survey searches volumes for mounts and subvolumes, which can take minutes.
    finds_nested: bool,
}

impl<'a> Local<'a> {
    async fn new(cx: &'a Backups, progress: watch::Sender<Progress>) -> NodeApiResult<Self> {
        let client = cx.node()?;
        let dir = journal::dir(client);
        let created =
            blocking(move || paths::create_private(&dir).and_then(|()| dir.canonicalize()));
        let dir = created.await.map_err(failed("create the directory for local copies"))?;
        Ok(Self {
            cx,
            client,
            dir,
            progress,
            targets: Vec::new(),
            repositories: Vec::new(),
            finds_nested: true,
        })
    }

    /// Starts a phase, and returns the function that reports its progress.
    fn phase(&self, phase: String) -> impl Fn(u64, u64) + Send + Sync + use<> {
        let progress = self.progress.clone();
        progress.send_replace(Progress { phase, done: 0, total: 0 });
        move |done, total| progress.send_modify(|now| (now.done, now.total) = (done, total))
    }
}

/// Serves a request.
pub(crate) fn serve(
    cx: &Arc<Backups>,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let call: Request = decode(request.body)?;
    if request.id() != call.name() {
        return Err(fail(ErrorKind::NotFound, format!("unknown route `{}`", request.path)));
    }
    call.validate()?;
    let targets = request.param("targets").lines().map(PathBuf::from).collect();
    let (progress, updates) = watch::channel(Progress::default());
    let (events, mut received) = mpsc::channel::<Event>(1);
    let (owned, stop) = (Arc::clone(cx), cx.tasks.stop_token());
    cx.tasks.spawn("volume request", async move {
        let work = async {
            let local = Local {
                targets,
                repositories: call.repositories(),
                ..Local::new(&owned, progress).await?
            };
            Box::pin(run(&local, call, &events)).await
        };
        let reported = async {
            let result = tokio::select! {
                result = work => result,
                never = report(&updates, &events) => never,
            };
            // The leader may have disconnected.
            drop(events.send(Event::of(result)).await);
        };
        stop.run_until_cancelled(reported).await;
    });
    let lines = futures::stream::poll_fn(move |context| received.poll_recv(context));
    let lines = lines.map(|event| Ok(Bytes::from(format!("{}\n", json!(event)))));
    Ok(FeatureResponse::Stream("application/x-ndjson", lines.boxed()))
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn report<T>(updates: &watch::Receiver<Progress>, events: &mpsc::Sender<Event>) -> T {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let progress = updates.borrow().clone();
        drop(events.try_send(Event::Progress(progress)));
    }
}

async fn run(
    local: &Local<'_>,
    call: Request,
    events: &mpsc::Sender<Event>,
) -> NodeApiResult<Value> {
    let id = call.id().map(str::to_owned);
    let _lock = match &id {
        Some(id) => Some(local.cx.volumes.lock(id).await),
        None => None,
    };
    let is_cancellable =
        !matches!(call, Request::Swap { .. } | Request::Undo { .. } | Request::Commit { .. });
    let result = tokio::select! {
        // A request that waited for the lock until the leader gave up must not start.
        biased;
        () = events.closed(), if is_cancellable || events.is_closed() => {
            Err(fail(ErrorKind::Unavailable, "the request was cancelled"))
        }
        result = Box::pin(dispatch(local, call)) => result,
    };
    if let Some(id) = &id {
        swap::discard_unfinished(local, id).await;
    }
    result
}

/// Returns the form that a leader of 0.4.0 expects.
fn first_paths(found: impl IntoIterator<Item = (String, Vec<String>)>) -> Value {
    found.into_iter().map(|(task, paths)| (task, json!(paths.first()))).collect()
}

async fn dispatch(local: &Local<'_>, call: Request) -> NodeApiResult<Value> {
    Ok(match call {
        Request::Inventory { uses } => {
            json!(survey::with_allocations(local, uses).await?.items(local))
        }
        Request::Written { job, tasks, uses } => {
            let is_used = |it: &Volume| it.uses.iter().any(|used| used.writes && used.job == job);
            let survey = survey::for_snapshot(local, uses, &is_used).await?;
            json!(written::select(&survey.volumes, &job, &tasks))
        }
        Request::Stores { job, target, uses } => {
            json!(Box::pin(stores::list(local, &job, uses, target)).await?)
        }
        Request::Describe { paths, images } => {
            json!(describe::describe(local, paths, images).await?)
        }
        Request::Images(request) => Box::pin(images::serve(local, request)).await?,
        Request::Copies => json!(leftovers::list(local).await?),
        Request::LoadDump { id, dump } => json!(Box::pin(load::run(local, &id, &dump)).await?),
        Request::Dump { id, step } => json!(Box::pin(load::serve(local, &id, *step)).await?),
        Request::Probe { repository } => json!(upload::probe(local, &repository).await?),
        Request::Backup { repository, backup_id, uses } => {
            json!(upload::backup(local, &repository, &backup_id, uses).await?)
        }
        Request::Download { repository, id, items, beside, uses } => {
            let mut survey = survey::survey(local, uses).await?;
            survey.exclude_target(repository.target.directory());
            json!(download::run_whole(local, &survey, &repository, &id, items, beside).await?)
        }
        Request::Restore { repository, id, order, uses } => {
            let mut survey = survey::with_allocations(local, uses).await?;
            survey.exclude_target(repository.target.directory());
            json!(download::run(local, &survey, &repository, &id, &order).await?)
        }
        Request::TestRestore { repository, id, items, uses } => {
            let survey = survey::survey(local, uses).await?;
            json!(Box::pin(test_restore::run(local, &survey, &repository, &id, &items)).await?)
        }
        Request::Snapshot { id, selection } => json!(snapshots::take(local, &id, selection).await?),
        Request::Warm { id, selection } => json!(snapshots::warm(local, &id, selection).await?),
        Request::Unfit(selection) => json!(snapshots::unfit(local, selection).await?),
        Request::StrayPaths(all) => json!(describe::stray_files(local, all).await),
        Request::StrayFiles(all) => first_paths(describe::stray_files(local, all).await),
        Request::Swap { id, ends_failed_update, .. } => {
            swap::swap(local, &id, ends_failed_update).await.map(|()| Value::Null)?
        }
        Request::Undo { id, cause, .. } => {
            swap::undo(local, &id, &cause).await?;
            json!(Some(local.client.trashed_by(&id).await).filter(|_| !cause.is_empty()))
        }
        Request::Commit { id, cause, no_trash } => {
            swap::commit(local, &id, &cause, !no_trash).await?;
            json!(Some(local.client.trashed_by(&id).await).filter(|_| !cause.is_empty()))
        }
        Request::Trash => json!(trash::list(local).await?),
        Request::StageTrash { id, entries, elsewhere, target, uses, .. } => {
            let mut survey = survey::survey(local, uses).await?;
            survey.exclude_target(target.as_deref());
            json!(trash::stage(local, &survey, &id, entries, &elsewhere).await?)
        }
        Request::EmptyTrash { entries } => {
            trash::empty(local, entries).await.map(|()| Value::Null)?
        }
        Request::Pending => {
            let ids = journal::ids(local).await?;
            json!(ids.iter().filter(|id| *id != BACKUP_ID).collect::<Vec<_>>())
        }
    })
}

/// Completes or undoes the work that the previous agent left. Meanwhile the client's journaled holds
/// keep tasks from starting on that data.
pub(crate) async fn recover(cx: &Arc<Backups>) {
    let Some(client) = &cx.node else { return };
    if !journal::dir(client).exists() && client.holds().is_empty() {
        return;
    }
    let recovered = async {
        let local = Local::new(cx, watch::channel(Progress::default()).0).await?;
        capture::thaw_leftovers(&local).await;
        swap::recover(&local).await
    };
    if let Err(error) = Box::pin(recovered).await {
        tracing::error!(%error, "failed to recover the local work of backups");
    }
}

/// Returns the conversion of an I/O error of this action.
fn failed(action: impl Into<String>) -> impl FnOnce(std::io::Error) -> NodeApiError {
    let action = action.into();
    move |error| fail(ErrorKind::Internal, format!("failed to {action}: {error}"))
}
