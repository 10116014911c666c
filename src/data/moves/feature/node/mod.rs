//! A node's part of moves. `protocol` describes the requests.
//!
//! The node's only records are those of the client: a hold on the move's paths, and the parked
//! volumes. Both outlast the agent, and only the leader ends them. On the destination, the hold also
//! shows that the paths contain nothing but the move's copy.

pub(super) mod docker;
pub(super) mod inspect;
pub(super) mod layers;
pub(super) mod places;
mod retire;
pub(super) mod scan;
mod trash;
pub(super) mod worker;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt as _;
use futures::future::join_all;
use serde_json::{Value, json};
use stead_backup::feature::node::MOVE_HOLD_PREFIX;
use stead_backup::local::{directories, paths};
use stead_client::ClientEndpoint;
use stead_feature::fail;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::endpoint::Planned;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use stead_transfer::message::Control;
use stead_trash::Trash;
use stead_update::feature::stored_image;

use self::inspect::Inspector;
use self::worker::Worker;
use super::Moves;
use super::journal::{Item, Kind};
use super::protocol::{Action, Call, Found};
use crate::feature::conflict;

const MAX_ENDED_IDS: usize = 64;

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// By ID of the move. Never held across an await.
    workers: Mutex<BTreeMap<String, Arc<Worker>>>,
    /// The transfers of images, by the ID of their worker. Never held across an await.
    transfers: Mutex<layers::Transfers>,
    /// The IDs of the latest moves that have ended here. Held while a request changes the node.
    ended: tokio::sync::Mutex<VecDeque<String>>,
}

impl Sessions {
    fn workers(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Worker>>> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn worker(&self, id: &str) -> NodeApiResult<Arc<Worker>> {
        let worker = self.workers().get(id).cloned();
        worker.ok_or_else(|| conflict("the agent was restarted during the copy"))
    }
}

/// Performs an action of the leader. A change must not stop halfway when the leader disconnects.
pub(super) async fn call(cx: &Arc<Moves>, Call { id, action }: Call) -> NodeApiResult<Value> {
    let owned = Arc::clone(cx);
    let work = async move {
        let local = Local { cx: &owned, client: owned.node()?, id: &id };
        local.run(action).await
    };
    cx.tasks.persist("move request", work.boxed()).await
}

/// Returns the reason why a job would not get its addresses here.
pub(super) async fn subnet_conflict(cx: &Moves, planned: Planned) -> NodeApiResult<Option<String>> {
    let networks = planned.endpoints.iter().flat_map(|endpoint| endpoint.networks.values());
    let invalid = networks.filter(|it| !it.subnets.is_empty()).find_map(|it| it.check().err());
    if invalid.is_some() {
        return Ok(invalid);
    }
    cx.node()?.subnet_conflict(planned).await.map_err(internal)
}

pub(super) fn internal(cause: impl std::fmt::Display) -> NodeApiError {
    fail(ErrorKind::Internal, cause.to_string())
}

/// Returns the paths that are cut out of `items`, which are at `roots`.
fn cuts(items: &[Item], roots: &[PathBuf]) -> Vec<PathBuf> {
    items.iter().zip(roots).flat_map(|(item, root)| item.cuts_below(root)).collect()
}

/// The treatment of the content that a path of the destination already has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Refuse,
    Trash,
    Delete,
}

/// The context of one request.
struct Local<'a> {
    cx: &'a Moves,
    client: &'a ClientEndpoint,
    id: &'a str,
}

impl Local<'_> {
    async fn run(&self, action: Action) -> NodeApiResult<Value> {
        let (client, sessions) = (self.client, &self.cx.sessions);
        Ok(match action {
            Action::InspectSource(items) => {
                let inspector = Inspector::new(self.cx, &items).await?;
                let (volumes, _) = client.dynamic_volumes().await;
                let found: Vec<_> = items.iter().map(|it| inspector.source(it, &volumes)).collect();
                json!(join_all(found).await)
            }
            Action::InspectTarget(items) => {
                let inspector = Inspector::new(self.cx, &[]).await?;
                let found: Vec<_> = items.iter().map(|it| inspector.target(it)).collect();
                json!(join_all(found).await)
            }
            Action::Scan(trees) => {
                json!(blocking(move || scan::all(&trees)).await.map_err(internal)?)
            }
            Action::ListWritten => json!(Inspector::new(self.cx, &[]).await?.written().await),
            Action::Image(query) => json!(stored_image(&self.cx.updates, query).await?),
            Action::Send(items) => json!(self.send(&items).await?),
            Action::Receive { items, sizes, overwrite, no_trash } => {
                let _lock = self.begin().await?;
                let replaced = if no_trash { Content::Delete } else { Content::Trash };
                let content = if overwrite { replaced } else { Content::Refuse };
                json!(self.receive(items, sizes, content).await?)
            }
            Action::Hold(items) => {
                let _lock = self.begin().await?;
                json!(self.hold_source(&items).await?)
            }
            Action::Verify => match sessions.worker(self.id)?.call(Control::Verify).await? {
                Control::Digest(digest) => json!(digest),
                _ => return Err(worker::unexpected()),
            },
            Action::Park(items) => {
                let _lock = self.begin().await?;
                for volume in items.iter().filter_map(Item::volume).collect::<Vec<_>>() {
                    client.park_volume(self.id, volume).await.map_err(internal)?;
                }
                Value::Null
            }
            Action::Activate => {
                let _lock = self.begin().await?;
                self.in_trash(Trash::complete).await?;
                json!(client.unpark_volumes(self.id).await.map_err(internal)?)
            }
            Action::Release => {
                let _lock = self.end().await;
                json!(self.release().await?)
            }
            Action::Resume => {
                let _lock = self.end().await;
                client.unpark_volumes(self.id).await.map_err(internal)?;
                self.release().await?;
                let (volumes, _) = client.dynamic_volumes().await;
                json!(volumes.iter().map(|it| &it.volume.id).collect::<Vec<_>>())
            }
            Action::Abort(items) => json!(self.abort(items, false).await?),
            Action::Abandon(items) => json!(self.abort(items, true).await?),
            Action::Discard => json!(self.discard(Some(&self.origin())).await?),
            Action::Destroy => json!(self.discard(None).await?),
            Action::CheckUnused(items) => {
                json!(inspect::check_unused(client, &self.written_paths(&items).await?).await?)
            }
            Action::Retire(items) => json!(self.retire(&items).await?),
            Action::Trashed => json!(client.trashed_by(&self.origin().operation).await),
        })
    }

    fn hold_id(&self) -> String {
        format!("{MOVE_HOLD_PREFIX}{}", self.id)
    }

    /// Returns the ID of the hold on paths that still have their own content.
    fn early_hold_id(&self) -> String {
        format!("{}.early", self.hold_id())
    }

    async fn release(&self) -> NodeApiResult<()> {
        self.client.release_paths(&self.hold_id()).await;
        self.in_trash(Trash::release).await
    }

    /// Waits for other changes, and fails if the move has ended.
    async fn begin(&self) -> NodeApiResult<tokio::sync::MutexGuard<'_, VecDeque<String>>> {
        let ended = self.cx.sessions.ended.lock().await;
        if self.id.is_empty() || ended.iter().any(|id| id == self.id) {
            return Err(conflict("the move has ended"));
        }
        Ok(ended)
    }

    /// Waits for other changes, and stops the worker.
    async fn end(&self) -> tokio::sync::MutexGuard<'_, VecDeque<String>> {
        let mut ended = self.cx.sessions.ended.lock().await;
        ended.push_front(self.id.to_owned());
        ended.truncate(MAX_ENDED_IDS);
        let worker = self.cx.sessions.workers().remove(self.id);
        if let Some(worker) = worker {
            worker.kill().await;
        }
        ended
    }

    /// Starts a worker that ignores the `cuts`.
    fn start_worker(&self, cuts: &[PathBuf]) -> NodeApiResult<Arc<Worker>> {
        let worker = Worker::start(cuts).map(Arc::new);
        let worker =
            worker.map_err(|it| internal(format!("failed to start the copy process: {it}")))?;
        self.cx.sessions.workers().insert(self.id.to_owned(), Arc::clone(&worker));
        Ok(worker)
    }

    async fn send(&self, items: &[Item]) -> NodeApiResult<Vec<u64>> {
        let (inspector, mut real) = (Inspector::new(self.cx, items).await?, Vec::new());
        for item in items {
            real.push(inspector.resolve(&item.path).await?);
        }
        let lock = self.begin().await?;
        for item in items {
            if let Kind::Snapshot(entry) = item.kind.clone() {
                self.in_trash(move |trash, holder| trash.hold(&entry.id, holder)).await?;
            }
        }
        let worker = self.start_worker(&cuts(items, &real))?;
        drop(lock);
        match worker.call(Control::Send(real)).await? {
            Control::Sizes(sizes) => Ok(sizes),
            _ => Err(worker::unexpected()),
        }
    }

    async fn written_paths(&self, items: &[Item]) -> NodeApiResult<Vec<PathBuf>> {
        let (inspector, mut held) = (Inspector::new(self.cx, items).await?, Vec::new());
        for item in items {
            if item.is_written {
                held.extend([item.path.clone(), inspector.resolve(&item.path).await?]);
            }
        }
        Ok(held)
    }

    async fn hold_source(&self, items: &[Item]) -> NodeApiResult<()> {
        let held = self.written_paths(items).await?;
        self.client.hold_paths(&self.hold_id(), held.clone()).await.map_err(internal)?;
        let paths: Vec<_> = items.iter().map(|it| it.path.clone()).collect();
        inspect::check_unused_except(self.client, &held, &cuts(items, &paths)).await
    }

    /// Holds the paths of the items with a fixed path, if they are unused and may be filled.
    async fn hold_target(
        &self,
        inspector: &Inspector,
        items: &[Item],
        content: Content,
    ) -> NodeApiResult<Vec<PathBuf>> {
        let (mut held, overwrite) = (Vec::new(), content != Content::Refuse);
        for item in items {
            if item.has_fixed_path() {
                held.extend([
                    item.target_path.clone(),
                    inspector.resolve(&item.target_path).await?,
                ]);
            }
        }
        let paths: Vec<_> = items.iter().map(|it| it.target_path.clone()).collect();
        let cuts = cuts(items, &paths);
        let check = || async {
            inspect::check_unused_except(self.client, &held, &cuts).await?;
            for item in items {
                match inspector.target(item).await {
                    Found::Missing => {}
                    Found::Data(data) if !item.is_new && (data.is_empty || overwrite) => {}
                    Found::Refused(reason) => return Err(internal(reason)),
                    Found::Data(_) | Found::NotLocal(_) => {
                        return Err(internal(format!(
                            "{} has changed",
                            item.target_path.display()
                        )));
                    }
                }
            }
            Ok(())
        };
        check().await?;
        let taken = async {
            self.client.hold_paths(&self.early_hold_id(), held.clone()).await.map_err(internal)?;
            // A task may have started before the hold, and its data must not be deleted.
            check().await?;
            if content == Content::Trash {
                self.vacate(inspector, items).await?;
            }
            for item in items {
                if item.is_written && item.has_fixed_path() {
                    self.client.writers().import(&inspector.resolve(&item.target_path).await?);
                }
            }
            self.client.hold_paths(&self.hold_id(), held.clone()).await.map_err(internal)
        };
        let taken = taken.await;
        self.client.release_paths(&self.early_hold_id()).await;
        taken.map(|()| held)
    }

    /// Creates and holds the places of the items. Returns their paths, as spelled and without symlinks.
    async fn create(
        &self,
        items: &[Item],
        content: Content,
    ) -> NodeApiResult<(Vec<PathBuf>, Vec<PathBuf>)> {
        let inspector = Inspector::new(self.cx, &[]).await?;
        let mut held = self.hold_target(&inspector, items, content).await?;
        let (mut spelled, mut real) = (Vec::new(), Vec::new());
        for item in items {
            let mut path = item.target_path.clone();
            if item.has_fixed_path() {
                let (new, is_file) = (inspector.resolve(&path).await?, item.is_file);
                let mut parents = item.parents.clone();
                parents.retain(|it| new.starts_with(&it.path));
                let create = move || {
                    parents.iter().try_for_each(|it| directories::create_like(&it.path, it))?;
                    paths::create_empty(&new, is_file)
                };
                let created = blocking(create).await;
                created
                    .map_err(|it| internal(format!("failed to create {}: {it}", path.display())))?;
            }
            if let Some(volume) = item.volume() {
                path = self.client.stage_volume(self.id, volume.clone()).await.map_err(internal)?;
                if let Some(device) = &item.bound {
                    self.client.bind_staged_volume(volume, device).await.map_err(internal)?;
                }
            }
            if let Kind::Snapshot(entry) = &item.kind {
                path = self.reserve(&inspector, entry, items).await?;
            }
            real.push(inspector.resolve(&path).await?);
            spelled.push(path);
        }
        held.extend(spelled.iter().cloned());
        self.client.hold_paths(&self.hold_id(), held).await.map_err(internal)?;
        Ok((spelled, real))
    }

    async fn receive(
        &self,
        items: Vec<Item>,
        sizes: Vec<u64>,
        content: Content,
    ) -> NodeApiResult<Vec<PathBuf>> {
        let (spelled, real) = self.create(&items, content).await?;
        let cuts = cuts(&items, &real);
        let prepare = move || {
            let mut trees =
                real.iter().zip(&items).map(|(path, it)| (path.clone(), it.cuts.clone()));
            trees.try_for_each(|tree| scan::clear(&tree))?;
            inspect::check_space(&items, &real, &sizes).map(|()| real)
        };
        let real = blocking(prepare).await.map_err(internal)?;
        self.start_worker(&cuts)?.call(Control::Receive(real)).await?;
        Ok(spelled)
    }

    /// Removes the destination's copy. With `keep`, it goes to the trash.
    async fn abort(&self, items: Vec<Item>, keep: bool) -> NodeApiResult<()> {
        let _lock = self.end().await;
        self.client.release_paths(&self.early_hold_id()).await;
        if !self.client.holds().contains(&self.hold_id()) {
            return Ok(());
        }
        let origin = keep.then(|| self.origin());
        self.client.trash_volumes(self.id, true, origin.as_ref()).await.map_err(internal)?;
        let inspector = Inspector::new(self.cx, &[]).await?;
        if keep {
            self.vacate(&inspector, &items).await?;
        } else {
            self.in_trash(Trash::remove_held).await?;
        }
        for item in items {
            if !item.has_fixed_path() {
                continue;
            }
            let path = inspector.resolve(&item.target_path).await?;
            let remove = move || {
                if item.is_new { paths::remove(&path) } else { scan::clear(&(path, item.cuts)) }
            };
            match blocking(remove).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(internal(error));
                }
                Ok(()) | Err(_) => {}
            }
        }
        self.release().await
    }
}
