//! Deletion of snapshots and unused data, and verification.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use rustic_core::jiff::Span;
use rustic_core::repofile::{BlobType, IndexFile, IndexId};
use rustic_core::{
    BlobId, CheckOptions, FileType, Id, LimitOption, PruneOptions, ReadSubsetOption,
};

use super::attributes::timestamp;
use super::cipher::Cipher;
use super::index::Index;
use super::store::condense;
use super::{Repository, parse_id};
use crate::error::{EngineError, Failure, Result};
use crate::{Checked, Prune, Pruned};

/// Larger than any pack, so that a sample is never empty.
const MIN_SAMPLE_BYTES: u64 = 64 << 20;
/// Each round of an immediate prune repacks a tenth of the repository at most.
const MAX_REPACK_ROUNDS: usize = 10;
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
        let unused = self.unused_packs()?;
        if !options.dry_run {
            self.store.remove_stale_temporaries();
        }
        if options.grace_seconds == 0 && !options.dry_run {
            return self.prune_now(options, &unused);
        }
        let pruned = self.prune_once(options, true)?;
        if options.grace_seconds > 0 {
            return Ok(pruned);
        }
        let freed_bytes = pruned.freed_bytes + pruned.pending_bytes;
        Ok(Pruned { freed_bytes, pending_bytes: 0, ..pruned })
    }

    /// Deletes before it repacks, so that it works on a full target.
    fn prune_now(&self, options: Prune, unused: &HashSet<Id>) -> Result<Pruned> {
        let before = self.pack_bytes()?;
        let pruned = match self.prune_once(options, false) {
            Err(error) if error.failure == Failure::Full => {
                self.store.reset();
                // The index lists these packs until a prune succeeds, but no backup reuses a
                // missing pack.
                unused.iter().try_for_each(|id| self.store.delete(FileType::Pack, id))?;
                self.prune_once(options, false).map_err(|error| match error.failure {
                    Failure::Full => error.with_hint("lower the retention, or add space"),
                    _ => error,
                })?
            }
            result => result?,
        };
        for _ in 0..MAX_REPACK_ROUNDS {
            match self.prune_once(options, true) {
                Ok(round) if round.pending_bytes == 0 => break,
                Ok(_) => {}
                Err(error) if error.failure == Failure::Full => {
                    self.store.reset();
                    // Deletes the packs of the unfinished round.
                    self.prune_once(options, false)?;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let freed_bytes = before.saturating_sub(self.pack_bytes()?);
        Ok(Pruned { freed_bytes, pending_bytes: 0, ..pruned })
    }

    /// Passes each blob that a snapshot uses to `visit`, and fails at a damaged tree. This precedes
    /// each check and prune, because `rustic_core` can panic at such a tree.
    fn walk(&mut self, mut visit: impl FnMut(&Index, BlobType, Id) -> Result<()>) -> Result<()> {
        if let Some(id) = self.load_snapshots()?.first() {
            return Err(EngineError::damaged(format!("snapshot {id} is unreadable")));
        }
        let index = self.index_for_reading()?;
        // `rustic_core` loads the index and the snapshots itself.
        self.index = None;
        let trees = std::mem::take(&mut self.known).into_values().map(|file| file.tree).collect();
        index.walk(trees, |kind, id| visit(&index, kind, id))
    }

    /// Fails if no index file lists a used blob, because `rustic_core` can panic then.
    fn unused_packs(&mut self) -> Result<HashSet<Id>> {
        // A prune recovers the packs that an earlier one has marked, if they are used again.
        let mut marked = HashSet::<Id>::new();
        self.for_each_index(|_, file| {
            marked.extend(file.packs_to_delete.iter().map(|pack| *pack.id));
            Ok(())
        })?;
        let mut unused: HashSet<Id> = self.store.pack_sizes()?.into_keys().collect();
        self.walk(|index, kind, id| {
            let mut packs: Vec<Id> = index.listed_in(kind, id).collect();
            if packs.is_empty() {
                let copies = index.copies(kind, id)?.into_iter().map(|blob| blob.pack);
                packs.extend(copies.filter(|pack| marked.contains(pack)));
            }
            if packs.is_empty() {
                return Err(unlisted(id));
            }
            for pack in &packs {
                unused.remove(pack);
            }
            Ok(())
        })?;
        Ok(unused)
    }

    /// Verifies that the index lists all used blobs, and that the target's trees are intact.
    fn check_trees(&mut self) -> Result<()> {
        let mut packs = HashSet::new();
        self.walk(|index, kind, id| {
            packs.extend(index.listed_in(kind, id).filter(|_| kind == BlobType::Tree));
            index.listed_in(kind, id).next().map(drop).ok_or_else(|| unlisted(id))
        })?;
        // The walk reads through the cache.
        packs.iter().try_for_each(|id| self.store.get(FileType::Pack, id).map(drop))
    }

    fn pack_bytes(&self) -> Result<u64> {
        Ok(self.store.pack_sizes()?.into_values().map(u64::from).sum())
    }

    fn prune_once(&self, prune: Prune, may_repack: bool) -> Result<Pruned> {
        if !prune.dry_run {
            self.pin_ambiguous_packs()?;
        }
        let mut options = PruneOptions::default();
        options.keep_delete = Span::new().seconds(i64::from(prune.grace_seconds));
        options.instant_delete = prune.grace_seconds == 0;
        if !may_repack {
            options.max_repack = LimitOption::Percentage(0);
        }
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
        self.check_trees()?;
        self.store.uncached.store(true, Ordering::Relaxed);
        let snapshots = self.store.ids(FileType::Snapshot)?.len() as u64;
        let total_bytes = self.pack_bytes()?;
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

fn unlisted(blob: Id) -> EngineError {
    EngineError::damaged(format!("blob {blob} is not in the index"))
}

fn blobs(file: &IndexFile, kind: BlobType) -> impl Iterator<Item = BlobId> {
    let blobs = file.packs.iter().flat_map(|pack| &pack.blobs);
    blobs.filter(move |blob| blob.tpe == kind).map(|blob| blob.id)
}
