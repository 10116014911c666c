//! Deletion of snapshots and unused data, and verification.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use rustic_core::jiff::Span;
use rustic_core::repofile::{BlobType, IndexFile, IndexId};
use rustic_core::{
    BlobId, CheckOptions, FileType, PruneOptions, ReadBackend as _, ReadSubsetOption,
};

use super::attributes::timestamp;
use super::cipher::Cipher;
use super::store::condense;
use super::{Repository, parse_id};
use crate::error::{EngineError, Result};
use crate::{Checked, Prune, Pruned};

/// Larger than any pack, so that a sample is never empty.
const MIN_SAMPLE_BYTES: u64 = 64 << 20;
const MAX_LISTED_PROBLEMS: usize = 3;

impl Repository {
    pub(crate) fn forget(&mut self, snapshots: &[String]) -> Result<()> {
        let ids = snapshots.iter().map(|text| parse_id(text)).collect::<Result<Vec<_>>>()?;
        let mut existing: HashSet<_> = self.store.ids(FileType::Snapshot)?.into_iter().collect();
        for id in ids.iter().filter(|id| existing.remove(id)) {
            self.known.remove(id);
            self.store.delete(FileType::Snapshot, id)?;
        }
        Ok(())
    }

    pub(crate) fn prune(&mut self, options: Prune) -> Result<Pruned> {
        self.index = None;
        if !options.dry_run {
            self.store.remove_stale_temporaries();
            self.pin_ambiguous_packs()?;
        }
        let first = self.prune_once(options)?;
        if options.grace_seconds > 0 {
            return Ok(first);
        }
        if options.dry_run {
            let freed_bytes = first.freed_bytes + first.pending_bytes;
            return Ok(Pruned { freed_bytes, pending_bytes: 0, ..first });
        }
        let second = self.prune_once(options)?;
        Ok(Pruned { freed_bytes: first.freed_bytes + second.freed_bytes, ..second })
    }

    fn prune_once(&self, prune: Prune) -> Result<Pruned> {
        let mut options = PruneOptions::default();
        options.keep_delete = Span::new().seconds(i64::from(prune.grace_seconds));
        let plan = self.plain.prune_plan(&options).map_err(|error| self.store.damage(&error))?;
        let (stats, sizes) = (&plan.stats, plan.stats.size_sum());
        let pruned = Pruned {
            freed_bytes: stats.size_to_delete.remove,
            pending_bytes: stats.size_to_delete.keep
                + stats.size_unref
                + sizes.remove
                + sizes.repack,
            used_bytes: sizes.used,
        };
        if !prune.dry_run {
            self.plain.prune(&options, plan).map_err(|error| self.store.damage(&error))?;
        }
        Ok(pruned)
    }

    /// Protects the packs of blobs that are both a file and a tree. `rustic_core` takes the two for
    /// duplicates and deletes one, unless their packs are dated in the future.
    fn pin_ambiguous_packs(&self) -> Result<()> {
        let mut trees = HashSet::new();
        self.for_each_index(|_, file| {
            trees.extend(blobs(&file, BlobType::Tree));
            Ok(())
        })?;
        let mut ambiguous = HashSet::new();
        self.for_each_index(|_, file| {
            ambiguous.extend(blobs(&file, BlobType::Data).filter(|id| trees.contains(id)));
            Ok(())
        })?;
        if ambiguous.is_empty() {
            return Ok(());
        }
        let (cipher, future) = (Cipher::new(&self.master_key)?, Some(timestamp(i64::MAX, 0)));
        self.for_each_index(|id, mut file| {
            let mut is_changed = false;
            for pack in file.packs.iter_mut().filter(|pack| pack.time != future) {
                if pack.blobs.iter().any(|blob| ambiguous.contains(&blob.id)) {
                    (pack.time, is_changed) = (future, true);
                }
            }
            if is_changed {
                self.store.put(FileType::Index, cipher.encrypt_json(&file)?)?;
                self.store.delete(FileType::Index, &id)?;
            }
            Ok(())
        })
    }

    fn for_each_index(
        &self,
        mut visit: impl FnMut(IndexId, IndexFile) -> Result<()>,
    ) -> Result<()> {
        for file in self.plain.stream_files().map_err(|error| self.store.damage(&error))? {
            let (id, file) = file.map_err(|error| self.store.damage(&error))?;
            visit(id, file)?;
        }
        Ok(())
    }

    pub(crate) fn check(&mut self, percent: u8) -> Result<Checked> {
        self.index = None;
        self.store.uncached.store(true, Ordering::Relaxed);
        let snapshots = self.store.ids(FileType::Snapshot)?.len() as u64;
        let packs = self.store.list_with_size(FileType::Pack);
        let packs = packs.map_err(|error| self.store.explain(&error))?;
        let total_bytes: u64 = packs.iter().map(|(_, size)| u64::from(*size)).sum();
        let sample = (total_bytes / 100 * u64::from(percent)).max(MIN_SAMPLE_BYTES);
        let mut options = CheckOptions::default();
        options.read_data = true;
        options.read_data_subset =
            if percent >= 100 { ReadSubsetOption::All } else { ReadSubsetOption::Size(sample) };
        let results = self.plain.check(options).map_err(|error| self.store.damage(&error))?;
        self.store.tolerate_damage()?;
        if results.is_ok().is_ok() {
            return Ok(Checked { snapshots, read_bytes: self.meter.done(), total_bytes });
        }
        // The type of the level is not exported. Warnings are packs of interrupted backups.
        let errors = results.0.iter().filter(|(level, _)| format!("{level:?}") != "Warn");
        let mut problems: Vec<_> = errors.map(|(_, error)| condense(&error.to_string())).collect();
        if problems.len() > MAX_LISTED_PROBLEMS {
            let more = problems.len() - MAX_LISTED_PROBLEMS;
            problems.truncate(MAX_LISTED_PROBLEMS);
            problems.push(format!("and {more} more"));
        }
        Err(EngineError::damaged(problems.join("; ")))
    }
}

fn blobs(file: &IndexFile, kind: BlobType) -> impl Iterator<Item = BlobId> {
    let blobs = file.packs.iter().flat_map(|pack| &pack.blobs);
    blobs.filter(move |blob| blob.tpe == kind).map(|blob| blob.id)
}
