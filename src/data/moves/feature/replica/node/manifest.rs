//! The standby's record of a set, in `standby/<set>.json` of the client's state directory. Writing it
//! is the commit point of a pass, for all items at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_backup::local::paths;
use stead_http::node_api::NodeApiResult;
use stead_sys::fs::{remove_with_temporaries, write_atomic};
use stead_sys::tasks::blocking;
use stead_transfer::standby::DATA;

use super::Local;
use crate::feature::journal::Item;
use crate::feature::node::internal;
use crate::feature::replica::protocol::{Position, Roots, StandbyCopy};

/// Name of the directories of the manifests and of the copies.
pub(super) const DIR: &str = "standby";

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Manifest {
    /// The highest epoch of any pass.
    pub epoch: u64,
    /// The directories of items that may exist, also those of unfinished passes.
    pub dirs: BTreeSet<PathBuf>,
    /// Those of `dirs` that have a part of an earlier copy, which belongs in the trash.
    pub replaced: BTreeMap<PathBuf, Item>,
    pub committed: Option<Committed>,
    /// Whether the copy is complete only together with the redo logs in its directories.
    pub is_applying: bool,
    /// The reason why a redo log was not applied. `committed` then still guards the remaining data
    /// against an empty or replaced source.
    pub damage: Option<String>,
    pub promotion: Option<Promotion>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Committed {
    pub copy: StandbyCopy,
    /// One for each item.
    pub dirs: Vec<PathBuf>,
    pub roots: Roots,
    pub position: Position,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Promotion {
    /// The operation that began it, and so owns the hold and the parked volumes.
    pub holder: String,
    /// The operation that requested it last.
    pub operation: String,
    pub next: Step,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Create,
    /// With the final path of each item, without symlinks.
    Fill(Vec<PathBuf>),
    Offer,
    Done,
}

impl Manifest {
    /// Returns the copy, unless a part of it is missing.
    pub(super) async fn intact(&self) -> NodeApiResult<Option<Committed>> {
        let committed = self.committed.clone();
        let check = move || {
            for dir in committed.iter().flat_map(|it| &it.dirs) {
                if !dir.join(DATA).try_exists()? {
                    return Ok(None);
                }
            }
            Ok(committed)
        };
        blocking(check).await.map_err(|it| internal(format!("failed to find the copy: {it}")))
    }
}

impl Local<'_> {
    /// Runs `work` with the directory and the path of the manifest.
    async fn access<T: Send + 'static>(
        self,
        verb: &str,
        work: impl FnOnce(PathBuf, PathBuf) -> io::Result<T> + Send + 'static,
    ) -> NodeApiResult<T> {
        let dir = self.client.settings().state_dir.join(DIR);
        let path = dir.join(format!("{}.json", self.set));
        let failure = format!("failed to {verb} {}", path.display());
        blocking(move || work(dir, path)).await.map_err(|it| internal(format!("{failure}: {it}")))
    }

    pub(super) async fn load(self) -> NodeApiResult<Manifest> {
        self.access("read", |_, path| match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Manifest::default()),
            bytes => Ok(stead_sys::json::from_slice(&bytes?)?),
        })
        .await
    }

    pub(super) async fn save(self, manifest: &Manifest) -> NodeApiResult<()> {
        let bytes = serde_json::to_vec(manifest).map_err(internal)?;
        self.access("write", move |dir, path| {
            if !dir.exists() {
                paths::create_private(&dir)?;
                fs::File::open(dir.join(".."))?.sync_all()?;
            }
            write_atomic(&path, &bytes, 0o600)
        })
        .await
    }

    pub(super) async fn delete(self) -> NodeApiResult<()> {
        self.access(
            "delete",
            |_, path| {
                if path.exists() { remove_with_temporaries(&path) } else { Ok(()) }
            },
        )
        .await
    }

    /// Moves the replaced copies to the trash, and deletes the directories other than `kept`.
    pub(super) async fn prune(
        self,
        manifest: &mut Manifest,
        kept: &[PathBuf],
    ) -> NodeApiResult<()> {
        let unused: Vec<PathBuf> =
            manifest.dirs.iter().filter(|dir| !kept.contains(dir)).cloned().collect();
        if unused.is_empty() {
            return Ok(());
        }
        while let Some((dir, item)) = manifest.replaced.pop_first() {
            self.trash_item(&item, dir, "replaced standby copy").await?;
        }
        let removed = blocking(move || unused.iter().try_for_each(|dir| paths::remove(dir))).await;
        removed.map_err(|error| internal(format!("failed to delete an old copy: {error}")))?;
        manifest.dirs.retain(|dir| kept.contains(dir));
        self.save(manifest).await
    }
}
