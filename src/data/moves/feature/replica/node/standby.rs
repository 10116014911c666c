//! The standby's side of a pass.

use std::io;
use std::path::PathBuf;

use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_backup::local::paths;
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::blocking;
use stead_transfer::standby::{Command, DATA};

use super::manifest::{self, Committed, Manifest, Step};
use super::promote::NO_COPY;
use super::worker::Worker;
use super::{Local, Session, superseded};
use crate::feature::conflict;
use crate::feature::journal::Item;
use crate::feature::node::inspect::{self, Inspector};
use crate::feature::node::{internal, layers};
use crate::feature::replica::protocol::{Position, Roots, StandbyCopy, Standing};
use crate::feature::replica::roots::Root;

/// Returns the position after the open transaction, or else that of the copy.
fn position(session: &Session, committed: Option<&Committed>) -> Option<Position> {
    match &session.worker {
        Some(worker) => {
            Some(Position { stream: session.stream.clone()?, batches: worker.consumed })
        }
        None => committed.filter(|it| it.dirs == session.paths).map(|it| it.position.clone()),
    }
}

/// Begins a transaction.
async fn stage(session: &mut Session, position: Position) -> NodeApiResult<()> {
    let (mut worker, _) = Worker::start(Command::Stage(session.paths.clone())).await?;
    worker.consumed = position.batches;
    (session.worker, session.stream) = (Some(worker), Some(position.stream));
    Ok(())
}

/// Fails unless the disks can take the items that have no copy yet.
fn check_space(items: &[Item], dirs: &[PathBuf], mut sizes: Vec<u64>) -> io::Result<()> {
    let copies: Vec<PathBuf> = dirs.iter().map(|dir| dir.join(DATA)).collect();
    for (copy, size) in copies.iter().zip(&mut sizes) {
        if !stead_transfer::is_empty(copy)? {
            *size = 0;
        }
    }
    inspect::check_space(items, &copies, &sizes)
}

impl Local<'_> {
    pub(super) async fn begin(
        self,
        session: &mut Session,
        epoch: u64,
        items: Vec<Item>,
        roots: &Roots,
    ) -> NodeApiResult<Standing> {
        let mut manifest = self.load().await?;
        let is_promoted = (manifest.promotion.as_ref())
            .is_some_and(|it| it.next != Step::Done || epoch == manifest.epoch);
        if is_promoted || epoch < manifest.epoch {
            return Err(conflict("a failover has replaced the source of this pass"));
        }
        if epoch > manifest.epoch {
            if manifest.promotion.take().is_some() {
                manifest.committed = None;
            }
            manifest.epoch = epoch;
            self.save(&manifest).await?;
        }
        let dirs = self.directories(&items, roots).await?;
        session.enter(self.ticket, true, items, dirs).await;
        let committed = self.recover(&mut manifest).await?;
        if committed.is_none() && manifest.committed.is_some() && manifest.intact().await?.is_none()
        {
            session.stop().await;
        }
        let position = position(session, committed.as_ref());
        Ok(Standing { position, roots: manifest.committed.map(|it| it.roots).unwrap_or_default() })
    }

    /// Returns the directory for the copy of each item, if possible on the file system of its place.
    /// Each generation has its own, so an app that starts over on a new disk overwrites no copy.
    pub(super) async fn directories(
        self,
        items: &[Item],
        roots: &Roots,
    ) -> NodeApiResult<Vec<PathBuf>> {
        let inspector = Inspector::new(self.cx, &[]).await?;
        let (volumes_dir, mut dirs) = (self.client.dynamic_volumes().await.1, Vec::new());
        for (index, item) in items.iter().enumerate() {
            let place = if item.has_fixed_path() {
                item.target_path.clone()
            } else {
                volumes_dir.join(self.set)
            };
            self.client.check_disks(std::slice::from_ref(&place)).await.map_err(conflict)?;
            let (real, inspector) = (inspector.resolve(&place).await?, inspector.clone());
            let parent = blocking(move || inspector.work_parent(&real)).await.map_err(internal)?;
            let namesakes = items[..index].iter().filter(|it| it.name == item.name).count();
            let generation = json!(roots.get(&item.name).and_then(Root::generation));
            let key = format!(
                "{} {namesakes} {generation} {} {}",
                self.client.node().id,
                item.is_file,
                item.name
            );
            let digest: [u8; 32] = Sha256::digest(key).into();
            let hash = u64::from_be_bytes(std::array::from_fn(|at| digest[at]));
            dirs.push(parent.join(manifest::DIR).join(format!("{}.{hash:016x}", self.set)));
        }
        Ok(dirs)
    }

    /// Applies a committed transaction. Returns the copy, unless a part of it is missing or damaged.
    pub(super) async fn recover(self, manifest: &mut Manifest) -> NodeApiResult<Option<Committed>> {
        let Some(committed) = manifest.intact().await? else { return Ok(None) };
        if manifest.is_applying {
            let (_, summary) = Worker::start(Command::Apply(committed.dirs.clone())).await?;
            if let Some(error) = &summary.damage {
                tracing::warn!(set = self.set, %error, "standby copy is damaged");
            }
            // A read error may be temporary, so the logs stay until a pass replaces them.
            manifest.is_applying = summary.damage.is_some();
            manifest.damage = summary.damage;
            self.save(manifest).await?;
        }
        for (tag, id) in &committed.copy.images {
            Box::pin(layers::activate(self.cx, tag, id)).await?;
        }
        Ok(manifest.damage.is_none().then_some(committed))
    }

    /// Like [`Self::recover`], but fails without a copy.
    pub(super) async fn require(self, manifest: &mut Manifest) -> NodeApiResult<Committed> {
        let committed = self.recover(manifest).await?;
        if let Some(cause) = &manifest.damage {
            return Err(conflict(format!(
                "its standby copy is damaged: {cause}; hint: the next pass rebuilds it; if the \
                 job's node is lost, restore a backup"
            )));
        }
        committed.ok_or_else(|| conflict(NO_COPY))
    }

    pub(super) async fn list(self, session: &mut Session, sizes: Vec<u64>) -> NodeApiResult<()> {
        session.stop().await;
        let mut manifest = self.load().await?;
        if self.recover(&mut manifest).await?.is_none() && manifest.damage.is_none() {
            manifest.committed = None;
        }
        manifest.is_applying = false;
        manifest.dirs.extend(session.paths.iter().cloned());
        self.save(&manifest).await?;
        let (items, dirs) = (session.items.clone(), session.paths.clone());
        let create = move || {
            for (item, dir) in items.iter().zip(&dirs) {
                paths::create_private(dir)?;
                paths::create_empty(&dir.join(DATA), item.is_file)?;
            }
            Ok((items, dirs))
        };
        let created = blocking(create).await;
        let (items, dirs) =
            created.map_err(|error| internal(format!("failed to create the copy: {error}")))?;
        // This also frees the space of an unfinished transaction.
        stage(session, Position { stream: self.ticket.to_owned(), batches: 0 }).await?;
        blocking(move || check_space(&items, &dirs, sizes)).await.map_err(internal)?;
        session.worker()?.begin(Command::List).await
    }

    /// Begins a transaction at the position of the copy.
    pub(super) async fn continue_stream(self, session: &mut Session) -> NodeApiResult<()> {
        let committed = self.recover(&mut self.load().await?).await?;
        let position = position(session, committed.as_ref()).ok_or_else(superseded)?;
        stage(session, position).await
    }

    pub(super) async fn commit(
        self,
        session: &mut Session,
        batches: u64,
        copy: StandbyCopy,
        roots: Roots,
    ) -> NodeApiResult<()> {
        let mut manifest = self.load().await?;
        let position = position(session, manifest.committed.as_ref());
        let position = position.filter(|it| it.batches == batches).ok_or_else(superseded)?;
        let Session { worker, paths: dirs, .. } = std::mem::take(session);
        if let Some(mut worker) = worker {
            worker.call(Command::Prepare).await?;
            (manifest.is_applying, manifest.damage) = (true, None);
        }
        let committed = Some(Committed { copy, dirs: dirs.clone(), roots, position });
        if manifest.is_applying || manifest.committed != committed {
            if let Some(old) = std::mem::replace(&mut manifest.committed, committed) {
                manifest.replaced.extend(old.dirs.into_iter().zip(old.copy.items));
            }
            manifest.replaced.retain(|dir, item| item.is_written && !dirs.contains(dir));
            self.save(&manifest).await?;
        }
        self.require(&mut manifest).await?;
        self.prune(&mut manifest, &dirs).await
    }
}
