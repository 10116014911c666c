//! Creation of snapshots.
//!
//! ```text
//! trees.rs (the parent) ──▶ model.rs ◀── scan.rs   lists the files that may have changed
//!                            │    ▲───── read.rs   reads them: chunker.rs, then packer.rs
//!                            ▼                     or, while tasks are paused, spool.rs
//!                         trees.rs ──▶ packer.rs ──▶ the snapshot
//! ```
//!
//! `draft.rs` runs these passes for one snapshot, and `capture.rs` for volumes that are saved as of
//! one instant. The archiver of `rustic_core` cannot resume from a pass that is not a snapshot, and
//! builds hash tables and a compressor for every file.

mod capture;
mod chunker;
mod draft;
mod model;
mod packer;
mod parallel;
mod read;
mod scan;
mod spool;
mod trees;

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rustic_core::Id;
use rustic_core::repofile::SnapshotFile;

pub(super) use self::capture::Capture;
use self::draft::Draft;
use self::packer::{Lane, Packer};
use self::scan::{Root, Times};
use super::walk::unreadable;
use super::{MIB, Repository};
use crate::error::Result;
use crate::{Excludes, Label, Saved, Source};

/// Uploading a stream of this size again is cheaper than loading the index.
const SMALL_STREAM_BYTES: u64 = MIB as u64;

impl Repository {
    pub(crate) fn save(&mut self, label: &Label, source: &Source) -> Result<Saved> {
        let root = match source {
            Source::File(path) => Root::new(path, true, Times::Ignored),
            Source::Directory { dir, excludes, origin } => Root {
                excludes: Some(Excludes::new(excludes)?),
                ..Root::new(dir, false, origin.clone().map_or(Times::Own, Times::Origin))
            },
        };
        let (packer, mut lanes) = self.packer()?;
        let mut draft = Draft::new(label, root, self.parent(label), &packer)?;
        draft.last_pass(&packer, &mut lanes, None)?;
        draft.write(&packer, &mut lanes)
    }

    /// Saves a buffered stream as a file with mode 0600.
    pub(crate) fn save_file(&mut self, label: &Label, file: &File) -> Result<Saved> {
        let path = Path::new(&label.path);
        let failed = |error| unreadable(path, &error);
        file.set_permissions(std::fs::Permissions::from_mode(0o600)).map_err(failed)?;
        let (packer, mut lanes) = if file.metadata().map_err(failed)?.len() > SMALL_STREAM_BYTES {
            self.packer()?
        } else {
            Packer::new(self, None)?
        };
        let mut draft = Draft::new(label, Root::new(path, true, Times::Ignored), None, &packer)?;
        draft.root.unlinked = Some(file.try_clone().map_err(failed)?);
        draft.last_pass(&packer, &mut lanes, None)?;
        draft.write(&packer, &mut lanes)
    }

    /// Returns the latest snapshot with the label's host and path.
    fn parent(&self, label: &Label) -> Option<(&Id, &SnapshotFile)> {
        (self.known.iter())
            .filter(|(_, file)| file.hostname == label.host && file.paths.contains(&label.path))
            .max_by_key(|(_, file)| file.time.timestamp())
    }

    /// Returns a packer that knows all blobs of the repository.
    fn packer(&mut self) -> Result<(Packer, Vec<Lane>)> {
        self.load_snapshots()?;
        let index = self.index_for_writing()?;
        Packer::new(self, Some(index))
    }
}
