//! Turns the data of a former source into a copy, as if a pass of the new source had sent it.
//!
//! Each item gets its name in the copy by one rename, so a repeated request skips it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_backup::local::copier::{Copier, Pair, Request};
use stead_backup::local::paths;
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::blocking;
use stead_sys::tree::copy_attributes;
use stead_transfer::is_empty;
use stead_transfer::standby::DATA;

use super::manifest::{Committed, Manifest};
use super::{Local, Session};
use crate::feature::journal::Item;
use crate::feature::node::inspect::Inspector;
use crate::feature::node::places;
use crate::feature::replica::protocol::{Demotion, Original, Position};

/// Copies `place` to `data` atomically, if the disk has the space.
async fn duplicate(place: &Path, data: &Path) -> io::Result<()> {
    let (partial, data) = (data.with_extension("partial"), data.to_owned());
    let pair = Pair { from: place.to_owned(), to: partial.clone(), keep: Vec::new() };
    let stale = partial.clone();
    blocking(move || paths::remove(&stale)).await?;
    let mut copier = Copier::start()?;
    copier.call(&Request::Begin(vec![pair]), |_, _| {}).await?;
    let results = copier.call(&Request::Finish, |_, _| {}).await?;
    blocking(move || {
        if let Some(cause) = results.into_iter().find_map(Result::err) {
            paths::remove(&partial)?;
            return Err(io::Error::other(cause));
        }
        paths::sync(&partial)?;
        fs::rename(&partial, &data)?;
        paths::sync(&data)
    })
    .await
}

/// Puts the data of `place` into `dir`. Returns whether the copy has content.
async fn adopt(place: PathBuf, dir: PathBuf, item: &Item, original: Original) -> io::Result<bool> {
    let (data, is_file) = (dir.join(DATA), item.is_file);
    let (from, to) = (place.clone(), data.clone());
    let inspect = move || {
        paths::create_private(&dir)?;
        paths::create_empty(&to, is_file)?;
        paths::sync(&dir)?;
        Ok((!is_empty(&to)?, paths::can_exchange(&from, &to, &[])?))
    };
    let (is_done, can_exchange) = blocking(inspect).await?;
    let needs_exchange = if is_done {
        false
    } else if original == Original::Required || !can_exchange {
        duplicate(&place, &data).await.map(|()| false)?
    } else {
        original == Original::Unwanted || duplicate(&place, &data).await.is_err()
    };
    blocking(move || {
        if needs_exchange {
            copy_attributes(&place, &data)?;
            paths::exchange(&place, &data)?;
        }
        Ok(!is_empty(&data)?)
    })
    .await
}

impl Local<'_> {
    /// Returns whether the copy is complete. The items of an incomplete one still shorten a pass.
    pub(super) async fn demote(
        self,
        session: &mut Session,
        Demotion { operation, copy, roots, original }: Demotion,
    ) -> NodeApiResult<bool> {
        let mut manifest = self.load().await?;
        if manifest.epoch < copy.epoch {
            self.discard(session, true).await?;
            manifest = Manifest { epoch: copy.epoch, ..Manifest::default() };
        } else if manifest.epoch > copy.epoch || manifest.committed.is_some() {
            return Ok(manifest.committed.is_some_and(|it| it.copy == copy));
        }
        let local = |item: &Item| Item { path: item.target_path.clone(), ..item.clone() };
        let items: Vec<Item> = copy.items.iter().map(local).collect();
        places::hold(self.cx, &operation, &items).await?;
        let dirs = self.directories(&items, &roots).await?;
        manifest.dirs.extend(dirs.iter().cloned());
        manifest.replaced.extend(dirs.iter().cloned().zip(items.clone()));
        self.save(&manifest).await?;
        let (inspector, mut is_complete) = (Inspector::new(self.cx, &items).await?, true);
        for (item, dir) in items.iter().zip(&dirs) {
            let place = inspector.resolve(&item.path).await?;
            match adopt(place, dir.clone(), item, original).await {
                Ok(true) => {}
                Ok(false) => is_complete &= roots.get(&item.name).is_some_and(|it| it.is_empty),
                Err(error) => {
                    tracing::warn!(name = item.name, %error, "failed to keep old data as a copy");
                    is_complete = false;
                }
            }
        }
        if is_complete {
            let position = Position { stream: operation, batches: 0 };
            manifest.committed = Some(Committed { copy, dirs, roots, position });
            manifest.replaced.clear();
            self.save(&manifest).await?;
        }
        Ok(is_complete)
    }
}
