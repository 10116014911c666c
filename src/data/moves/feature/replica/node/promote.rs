//! The end of a copy: it is put into use, or discarded.
//!
//! ```text
//! Create ──▶ Fill ──▶ Offer ──▶ Done      the manifest has the next step, and each can be repeated
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use stead_backup::local::copier::{Copier, Pair, Request};
use stead_backup::local::{paths, vacate};
use stead_http::node_api::NodeApiResult;
use stead_sys::mount_table::{fd_path, open_without_symlinks};
use stead_sys::tasks::blocking;
use stead_transfer::standby::DATA;
use stead_trash::Record;
use stead_view::TrashEntry;

use super::manifest::{Committed, Manifest, Promotion, Step};
use super::{Local, Session};
use crate::feature::conflict;
use crate::feature::journal::{Item, Kind};
use crate::feature::node::inspect::{self, Inspector};
use crate::feature::node::{internal, places};
use crate::feature::replica::protocol::StandbyCopy;

pub(super) const NO_COPY: &str = "it has no complete standby copy";

/// Renames the copy in `dir` to the empty `place`, durably. Returns false if that is not possible.
fn rename(dir: &Path, place: &Path) -> io::Result<bool> {
    // Without the directory, a missing copy would not show that it was renamed.
    let (opened, data) = (File::open(dir)?, dir.join(DATA));
    let (parent, name) =
        place.parent().zip(place.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    if let Some(meta) = paths::inspect(&data)? {
        paths::create_empty(place, meta.is_file())?;
        let parent = open_without_symlinks(parent)?;
        if !paths::can_exchange(place, &data, &[])?
            || fs::rename(&data, fd_path(&parent).join(name)).is_err()
        {
            return Ok(false);
        }
    }
    // The parents may be new.
    for ancestor in parent.ancestors() {
        match File::open(fd_path(&open_without_symlinks(ancestor)?).join("."))?.sync_all() {
            // A read-only file system above the data may not support it.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => break,
            result => result?,
        }
    }
    opened.sync_all().map(|()| true)
}

/// Moves the copy in `dir` to `place`. A mount point or a directory with a quota gets a copy of it.
async fn fill(dir: &Path, place: &Path) -> io::Result<()> {
    let (from, to) = (dir.to_owned(), place.to_owned());
    if blocking(move || rename(&from, &to)).await? {
        return Ok(());
    }
    let pair = Pair { from: dir.join(DATA), to: place.to_owned(), keep: Vec::new() };
    let results = Copier::start()?.call(&Request::Replace(pair), |_, _| {}).await?;
    results.into_iter().try_for_each(|result| result.map(drop).map_err(io::Error::other))
}

/// Fails unless the empty places that no rename can replace have the space for their copies.
fn check_space(
    Committed { copy, dirs, .. }: &Committed,
    real: &[Option<PathBuf>],
) -> io::Result<()> {
    let (mut items, mut from, mut to) = (Vec::new(), Vec::new(), Vec::new());
    for ((item, dir), place) in copy.items.iter().zip(dirs).zip(real) {
        let (Some(place), data) = (place, dir.join(DATA)) else { continue };
        if stead_transfer::is_empty(place).unwrap_or_default()
            && (!paths::can_exchange(place, &data, &[])? || place.join("lost+found").exists())
        {
            items.push(item.clone());
            from.push(data);
            to.push(place.clone());
        }
    }
    inspect::check_space(&items, &to, &stead_transfer::local::measure(&from)?)
}

async fn require_space(committed: Committed, real: Vec<Option<PathBuf>>) -> NodeApiResult<()> {
    let checked = blocking(move || check_space(&committed, &real)).await;
    checked.map_err(|error| conflict(format!("the standby copy cannot be put in place: {error}")))
}

impl Local<'_> {
    pub(super) async fn describe(self) -> NodeApiResult<Option<StandbyCopy>> {
        let manifest = self.load().await?;
        let committed = match &manifest.promotion {
            Some(Promotion { next: Step::Done, .. }) => None,
            Some(_) => manifest.committed,
            None => manifest.intact().await?,
        };
        Ok(committed.map(|it| it.copy))
    }

    pub(super) async fn check_promotion(self) -> NodeApiResult<()> {
        let mut manifest = self.load().await?;
        if manifest.promotion.is_some() {
            return Ok(());
        }
        let committed = self.require(&mut manifest).await?;
        let (inspector, mut real) = (Inspector::new(self.cx, &[]).await?, Vec::new());
        for item in &committed.copy.items {
            // The other places do not exist before the promotion.
            real.push(if item.has_fixed_path() {
                Some(inspector.resolve(&item.target_path).await?)
            } else {
                None
            });
        }
        require_space(committed, real).await
    }

    pub(super) async fn promote(
        self,
        session: &mut Session,
        operation: String,
    ) -> NodeApiResult<StandbyCopy> {
        let mut manifest = self.load().await?;
        let mut promotion = match manifest.promotion.clone() {
            Some(it) if it.next == Step::Done && it.operation != operation => {
                return Err(conflict(NO_COPY));
            }
            Some(begun) => Promotion { operation, ..begun },
            None => {
                session.end().await;
                self.require(&mut manifest).await?;
                Promotion { holder: operation.clone(), operation, next: Step::Create }
            }
        };
        loop {
            manifest.promotion = Some(promotion.clone());
            self.save(&manifest).await?;
            let Committed { copy, dirs, .. } =
                manifest.committed.clone().ok_or_else(|| conflict(NO_COPY))?;
            promotion.next = match &promotion.next {
                Step::Create => self.create_places(&mut manifest, &promotion.holder).await?,
                Step::Fill(real) => {
                    for (dir, place) in dirs.iter().zip(real) {
                        fill(dir, place).await.map_err(|it| {
                            internal(format!(
                                "failed to move the copy to {}: {it}",
                                place.display()
                            ))
                        })?;
                    }
                    Step::Offer
                }
                Step::Offer => {
                    places::offer(self.cx, &promotion.holder).await.map(|()| Step::Done)?
                }
                Step::Done => {
                    if let Err(error) = self.prune(&mut manifest, &[]).await {
                        tracing::warn!(%error, "failed to clean up after promoting a standby copy");
                    }
                    return Ok(copy);
                }
            };
        }
    }

    /// Returns the next step. After a failure, the node is a standby again.
    async fn create_places(self, manifest: &mut Manifest, holder: &str) -> NodeApiResult<Step> {
        let committed = manifest.committed.as_mut().ok_or_else(|| conflict(NO_COPY))?;
        places::remove(self.cx, holder).await?;
        let mut created = places::create(self.cx, holder, &committed.copy.items).await;
        if let Ok((_, real)) = &created {
            let real: Vec<_> = real.iter().cloned().map(Some).collect();
            created = require_space(committed.clone(), real).await.and(created);
        }
        match created {
            Ok((spelled, real)) => {
                for (item, path) in committed.copy.items.iter_mut().zip(spelled) {
                    item.target_path = path;
                }
                Ok(Step::Fill(real))
            }
            Err(error) => {
                places::remove(self.cx, holder).await?;
                manifest.promotion = None;
                self.save(manifest).await.and(Err(error))
            }
        }
    }

    pub(super) async fn discard(self, session: &mut Session, keep: bool) -> NodeApiResult<()> {
        session.end().await;
        let mut manifest = self.load().await?;
        match &manifest.promotion {
            Some(Promotion { next: Step::Done, .. }) => {}
            Some(Promotion { operation, .. }) => {
                return Err(conflict(format!("failover {operation} is putting the copy into use")));
            }
            None if keep => self.move_to_trash(&mut manifest).await?,
            None => {}
        }
        // A partly deleted copy must not count as complete.
        if manifest.committed.take().is_some() {
            self.save(&manifest).await?;
        }
        self.prune(&mut manifest, &[]).await?;
        self.delete().await
    }

    async fn move_to_trash(self, manifest: &mut Manifest) -> NodeApiResult<()> {
        if let Err(error) = self.recover(manifest).await {
            tracing::warn!(%error, "failed to apply the last changes to a discarded standby copy");
        }
        let is_damaged = manifest.is_applying || manifest.damage.is_some();
        let cause = if is_damaged { "damaged standby copy" } else { "standby copy" };
        let Some(Committed { copy, dirs, .. }) = manifest.committed.clone() else { return Ok(()) };
        for (item, dir) in copy.items.iter().zip(dirs) {
            self.trash_item(item, dir, cause).await?;
        }
        Ok(())
    }

    /// Moves the copy in `dir` to the trash, if it is still there.
    pub(super) async fn trash_item(
        self,
        item: &Item,
        dir: PathBuf,
        cause: &str,
    ) -> NodeApiResult<()> {
        let entry = TrashEntry {
            operation: format!("standby-{}", self.set),
            cause: cause.to_owned(),
            name: item.name.clone(),
            namespace: item.volume().map(|it| it.namespace.clone()).unwrap_or_default(),
            volume_key: match &item.kind {
                Kind::Dynamic(volume) => volume.node_key(),
                Kind::Static => item.name.clone(),
                Kind::HostPath | Kind::Snapshot(_) => String::new(),
            },
            host_path: item.target_path.display().to_string(),
            is_file: item.is_file,
            ..TrashEntry::default()
        };
        let record = Record { entry, definition: item.volume().cloned(), ..Record::default() };
        let moved = self.client.trash().run(move |trash| {
            let (data, parent) = (dir.join(DATA), dir.ancestors().nth(2).unwrap_or(&dir));
            let near = vacate::near(parent).unwrap_or(parent);
            if data.try_exists()? { trash.put(&record, &data, near) } else { Ok(()) }
        });
        moved.await.map_err(|error| {
            internal(format!("failed to move the copy of {} to the trash: {error}", item.name))
        })
    }
}
