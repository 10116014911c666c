//! Counts the files that a volume has lost between its snapshots, apart from transient ones.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;

use super::restore::children;
use super::{Repository, parse_id};
use crate::error::Result;
use crate::local::entries::Kept;
use crate::manifest::Item;
use crate::verdict::losses::{Census, Size, is_transient};

impl Repository {
    /// Compares the copy `after` with `before`, which follows `earlier`. Returns `None` if the totals
    /// show that little was lost, without reading a tree.
    pub(crate) fn census(
        &mut self,
        after: &Item,
        before: &Item,
        earlier: Option<&Item>,
    ) -> Result<Option<Census>> {
        let (old, new) = (self.totals(before)?, self.totals(after)?);
        if !old.may_have_lost(new) {
            return Ok(None);
        }
        let (skipped, hasher) = (Kept(&after.excluded), RandomState::new());
        let (mut gone, before) = self.durable_files(before, skipped, &hasher)?;
        let (present, after) = self.durable_files(after, skipped, &hasher)?;
        gone.retain(|path| !present.contains(path));
        let earlier = earlier.map(|it| self.durable_files(it, skipped, &hasher)).transpose()?;
        let settled = earlier.map(|(files, _)| files.intersection(&gone).count() as u64);
        Ok(Some(Census { before, after, settled }))
    }

    fn totals(&mut self, item: &Item) -> Result<Size> {
        let summary = self.snapshot_file(parse_id(&item.snapshot)?)?.summary;
        Ok(Size { files: summary.map_or(0, |it| it.total_files_processed), bytes: item.size_bytes })
    }

    /// Returns the hashes of the paths of the files that are not transient, and their size.
    fn durable_files(
        &mut self,
        item: &Item,
        skipped: Kept<'_>,
        hasher: &RandomState,
    ) -> Result<(HashSet<u64>, Size)> {
        let mut pending = vec![(PathBuf::new(), self.find(&item.snapshot, &item.path)?.node)];
        let (index, mut files, mut bytes) = (self.index_for_reading()?, HashSet::new(), 0_u64);
        while let Some((path, node)) = pending.pop() {
            if node.is_file() {
                files.insert(hasher.hash_one(&path));
                bytes = bytes.saturating_add(node.meta.size);
            }
            let below = children(&index, &node, path.iter().count())?.into_iter();
            let below = below.map(|child| (path.join(child.name()), child));
            pending
                .extend(below.filter(|(path, _)| !skipped.contains(path) && !is_transient(path)));
        }
        let size = Size { files: files.len() as u64, bytes };
        Ok((files, size))
    }
}
