//! A snapshot that is being made. It exists only in memory until it is complete.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustic_core::repofile::{SnapshotFile, SnapshotSummary};
use rustic_core::{FileType, Id, TreeId};

use super::model::{Key, Model, sentence};
use super::packer::{Lane, Packer};
use super::read::{Outcome, Pass, Reader};
use super::scan::{self, Pending, Root, Times};
use super::spool::Spool;
use super::{parallel, trees};
use crate::error::{EngineError, Failure, Result};
use crate::local::kernel;
use crate::repository::walk::unreadable;
use crate::{Label, Saved};

/// The threads share the chunks of a larger file. Otherwise each reads whole files.
const LARGE_FILE_BYTES: u64 = 16 << 20;
/// Files whose results are in memory together.
const BATCH_FILES: usize = 8192;
const MAX_LAST_PASSES: usize = 3;

pub(super) struct Draft {
    pub root: Root,
    pub model: Model,
    /// The files whose content must still be read from a reflink, with their paths.
    pub reflinks: BTreeMap<Key, (Box<Path>, File)>,
    /// Describes a file that the last pass failed to read in one state.
    pub unstable: Option<String>,
    added_bytes: u64,
    read_files: u64,
    /// The root's device in the first pass.
    device: Option<u64>,
    /// Path in the snapshot.
    path: PathBuf,
    snapshot: SnapshotFile,
    intact: HashSet<TreeId>,
}

impl Draft {
    pub(super) fn new(
        label: &Label,
        mut root: Root,
        parent: Option<(&Id, &SnapshotFile)>,
        packer: &Packer,
    ) -> Result<Self> {
        check_path(&label.path)?;
        if root.times == Times::Own && kernel::hides_mapped_writes(&root.open()?) {
            root.times = Times::Ignored;
        }
        let mut snapshot = SnapshotFile {
            hostname: label.host.clone(),
            program_version: concat!("stead ", env!("CARGO_PKG_VERSION")).to_owned(),
            ..SnapshotFile::default()
        };
        snapshot.paths.add(label.path.clone());
        for tag in &label.tags {
            snapshot.tags.add(tag.clone());
        }
        let (mut model, mut intact) = (Model::default(), HashSet::new());
        if let Some((id, parent)) = parent.filter(|_| root.times != Times::Ignored) {
            snapshot.parent = Some((*id).into());
            intact = trees::load(packer, parent.tree, &mut model)?;
        }
        let (path, reflinks) = (PathBuf::from(&label.path), BTreeMap::new());
        Ok(Self {
            root,
            model,
            reflinks,
            unstable: None,
            added_bytes: 0,
            read_files: 0,
            device: None,
            path,
            snapshot,
            intact,
        })
    }

    /// Opens the root. The empty directory below a disk that was unmounted must not pass for it.
    pub(super) fn open(&mut self) -> Result<File> {
        let (opened, failed) = (self.root.open()?, |error| unreadable(&self.root.path, &error));
        let device = opened.metadata().map_err(failed)?.dev();
        if *self.device.get_or_insert(device) != device {
            return Err(failed(io::Error::other("its file system changed during the backup")));
        }
        Ok(opened)
    }

    /// Updates the model from `dir`. Returns a file that was removed between the scan and its read.
    pub(super) fn pass(
        &mut self,
        packer: &Packer,
        lanes: &mut [Lane],
        dir: &File,
        pass: Pass<'_>,
    ) -> Result<Option<PathBuf>> {
        self.unstable = None;
        let name = self.path.file_name().unwrap_or_default();
        let mut small = scan::scan(&self.root, dir, name, &mut self.model)?;
        packer.meter.start(small.iter().fold(0, |sum, it| sum.saturating_add(it.size)));
        let large: Vec<_> = small.extract_if(.., |it| it.size > LARGE_FILE_BYTES).collect();
        let (size_before, mut removed) = (packer.size(), None);
        for batch in small.chunks(BATCH_FILES).chain(large.chunks(1)) {
            let reader = Reader::new(packer, &self.root, pass);
            let width = if batch.len() == 1 { lanes.len() } else { 1 };
            let mut groups: Vec<_> = lanes.chunks_mut(width).collect();
            let outcomes = parallel::map(&mut groups, batch.iter(), |lanes, pending| {
                let known = self.model.inodes.get(&pending.key);
                known.map_or(Ok(None), |known| reader.file(lanes, dir, pending, known))
            })?;
            for (pending, outcome) in batch.iter().zip(outcomes) {
                self.reflinks.remove(&pending.key);
                if let Some(outcome) = outcome {
                    self.record(pending, outcome);
                } else {
                    self.model.inodes.remove(&pending.key);
                    removed = Some(self.root.path.join(&pending.path));
                }
            }
        }
        self.added_bytes += packer.size() - size_before;
        Ok(removed)
    }

    fn record(&mut self, pending: &Pending, outcome: Outcome) {
        let Outcome { inode, reflink, warning, is_torn } = outcome;
        if is_torn {
            let path = self.root.path.join(&pending.path);
            self.unstable = Some(sentence(&path, "changed while it was read"));
        }
        self.read_files += 1;
        **self.model.inodes.entry(pending.key).or_default() = inode;
        self.reflinks.extend(reflink.map(|file| (pending.key, (pending.path.clone(), file))));
        if let Some(warning) = warning {
            self.model.warn(&self.root.path.join(&pending.path), warning);
        }
    }

    /// Runs the pass that the snapshot will show. It is repeated if a file disappears, because a
    /// process that is not paused may have only renamed it.
    pub(super) fn last_pass(
        &mut self,
        packer: &Packer,
        lanes: &mut [Lane],
        spool: Option<&Spool>,
    ) -> Result<()> {
        let pass = Pass { settle_nanos: spool.is_none().then_some(0), spool, is_last: true };
        for attempt in 1..=MAX_LAST_PASSES {
            let dir = self.open()?;
            let Some(path) = self.pass(packer, lanes, &dir, pass)? else { break };
            if attempt == MAX_LAST_PASSES {
                self.unstable = Some(sentence(&path, "was moved or deleted before it was read"));
            }
        }
        Ok(())
    }

    /// Uploads the changes that the last pass staged, and returns the size of the spool.
    pub(super) fn upload_staged(
        &mut self,
        packer: &Packer,
        lanes: &mut [Lane],
        spool: &Spool,
    ) -> Result<u64> {
        let size_before = packer.size();
        let staged = spool.upload(packer, lanes)?;
        let reader = Reader::new(packer, &self.root, Pass::default());
        for (key, (path, file)) in std::mem::take(&mut self.reflinks) {
            if let Some(inode) = self.model.inodes.get_mut(&key) {
                inode.set_chunks(reader.content(lanes, &file, &path, inode.stat.size, &[])?);
            }
        }
        self.added_bytes += packer.size() - size_before;
        Ok(staged)
    }

    /// Writes the trees, the remaining packs, the index, and last the snapshot.
    pub(super) fn write(mut self, packer: &Packer, lanes: &mut [Lane]) -> Result<Saved> {
        let (model, intact, size_before) = (&self.model, &self.intact, packer.size());
        let writer = trees::Writer { packer, model, intact, files: 0.into(), bytes: 0.into() };
        self.snapshot.tree = writer.root(lanes, &self.path)?;
        packer.flush(lanes)?;
        let (files, bytes) = (writer.files.into_inner(), writer.bytes.into_inner());
        let added_bytes = self.added_bytes + (packer.size() - size_before);
        let mut summary = SnapshotSummary::default();
        summary.backup_start.clone_from(&self.snapshot.time);
        (summary.total_files_processed, summary.total_bytes_processed) = (files, bytes);
        summary.data_added_packed = added_bytes;
        self.snapshot.summary = Some(summary);
        let snapshot = packer.put(FileType::Snapshot, &self.snapshot)?.to_hex().to_string();
        let warnings = self.unstable.into_iter().chain(self.model.warnings).collect();
        Ok(Saved { snapshot, files, bytes, added_bytes, read_files: self.read_files, warnings })
    }
}

fn check_path(path: &str) -> Result<()> {
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('\0');
    if path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name)) {
        return Ok(());
    }
    let message = format!("invalid snapshot path `{path}`: expected a clean absolute path");
    Err(EngineError::new(Failure::Invalid, message))
}
