//! The data of a move in the node's trash: overwritten content, copies that are given up, and the
//! update snapshots that follow their volumes.

use std::io;
use std::path::PathBuf;

use stead_backup::feature::node::running;
use stead_backup::local::{paths, vacate};
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::HostVolume;
use stead_trash::{Record, Trash, disk};
use stead_view::TrashEntry;

use super::inspect::Inspector;
use super::{Local, internal, scan};
use crate::feature::failover::NODE_ID_PREFIX;
use crate::feature::journal::{Item, Kind};

impl Local<'_> {
    /// Returns the operation and the cause of the move's entries.
    pub(super) fn origin(&self) -> TrashEntry {
        let failover = self.id.strip_prefix(NODE_ID_PREFIX);
        let (kind, id) = failover.map_or(("move", self.id), |id| ("failover", id));
        let (operation, cause) = (format!("{kind}-{id}"), format!("{kind} {id}"));
        TrashEntry { operation, cause, ..TrashEntry::default() }
    }

    /// Removes the parked volumes. With an `origin`, their data goes to the trash.
    pub(super) async fn discard(&self, origin: Option<&TrashEntry>) -> NodeApiResult<()> {
        self.client.trash_volumes(self.id, false, origin).await.map_err(internal)
    }

    /// Runs `work` with the trash and the name under which the move holds entries.
    pub(super) async fn in_trash<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Trash, &str) -> io::Result<T> + Send + 'static,
    ) -> NodeApiResult<T> {
        let holder = self.origin().operation;
        self.client.trash().run(move |trash| work(trash, &holder)).await.map_err(internal)
    }

    /// Moves the content of the destination's static volumes and host paths to the trash.
    pub(super) async fn vacate(&self, inspector: &Inspector, items: &[Item]) -> NodeApiResult<()> {
        let tasks = running(self.client).await?;
        for item in items {
            if !item.has_fixed_path() {
                continue;
            }
            let (path, real) = (&item.target_path, inspector.resolve(&item.target_path).await?);
            let is_reading = (tasks.iter().flat_map(|task| &task.mounts))
                .any(|it| it.source.starts_with(path) || it.source.starts_with(&real));
            let entry = TrashEntry {
                name: item.name.clone(),
                volume_key: if item.kind == Kind::Static {
                    item.name.clone()
                } else {
                    String::new()
                },
                host_path: path.display().to_string(),
                ..self.origin()
            };
            let cuts = if item.has_foreign_cut { item.cuts.clone() } else { Vec::new() };
            let inspector = inspector.clone();
            let moved = self.in_trash(move |trash, _| {
                let parent = inspector.work_parent(&real)?;
                let parts = scan::parts(&(real.clone(), cuts))?;
                for part in parts.iter().filter(|it| **it == real || !it.is_symlink()) {
                    let mut entry = entry.clone();
                    if *part != real {
                        entry.host_path = part.display().to_string();
                        (entry.name, entry.volume_key) = (entry.host_path.clone(), String::new());
                    }
                    vacate::vacate(trash, entry, part, vacate::near(&parent), is_reading)?;
                }
                Ok(())
            });
            moved.await.map_err(|error| {
                internal(format!("failed to move {} to the trash: {error}", path.display()))
            })?;
        }
        Ok(())
    }

    /// Creates the empty copy of a snapshot on the file system of its volume, and returns its path.
    pub(super) async fn reserve(
        &self,
        inspector: &Inspector,
        snapshot: &TrashEntry,
        items: &[Item],
    ) -> NodeApiResult<PathBuf> {
        let is_it = |volume: &HostVolume| volume.node_key() == snapshot.volume_key;
        // After a failover, the volume is already here.
        let (present, volumes_dir) = self.client.dynamic_volumes().await;
        let mut volumes =
            items.iter().filter_map(Item::volume).chain(present.iter().map(|it| &it.volume));
        let (definition, entry) = (volumes.find(|it| is_it(it)).cloned(), snapshot.clone());
        let has_plugin = definition.as_ref().is_some_and(|it| !it.plugin_id.is_empty());
        let dir = if has_plugin {
            volumes_dir
        } else {
            inspector.resolve(entry.host_path.as_ref()).await?
        };
        let (inspector, state_dir) = (inspector.clone(), self.client.settings().state_dir.clone());
        self.in_trash(move |trash, holder| {
            let near = if has_plugin {
                Some(dir).filter(|dir| !disk::is_same(dir, &state_dir))
            } else {
                vacate::near(&inspector.work_parent(&dir)?).map(PathBuf::from)
            };
            let (is_file, held_by) = (entry.is_file, holder.to_owned());
            let record = Record { entry, definition, held_by, ..Record::default() };
            let path = trash.reserve(record, near.as_deref())?;
            paths::create_empty(&path, is_file).map(|()| path)
        })
        .await
    }
}
