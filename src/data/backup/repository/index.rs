//! The locations of blobs. Unlike the index of `rustic_core`, this one tolerates damage.
//!
//! A reader falls back on other copies of a blob, and on the headers of the packs that no readable
//! index file lists. A backup reuses only listed blobs whose pack exists with the right size.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use rustic_core::repofile::{BlobType, IndexFile, IndexId, Node, Tree};
use rustic_core::{FileType, Id, TreeId};
use stead_sys::sort::Order as _;

use super::Repository;
use super::cipher::Cipher;
use super::content::Fetcher;
use super::pack::{Entry, Pack};
use super::store::Store;
use crate::error::{EngineError, Result};

/// One copy of a blob. The order is that of the bytes on the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Blob {
    pub pack: Id,
    pub entry: Entry,
}

#[derive(Default)]
struct Table {
    /// The ID and the expected size of each pack.
    packs: Vec<(Id, u32)>,
    /// Sorted by the prefix of the ID. The number is a position in `packs`.
    blobs: Vec<(Entry, usize)>,
    /// The prefix of each ID in `blobs`. A search of these causes far fewer cache misses.
    prefixes: Vec<u32>,
}

impl Table {
    fn add(&mut self, pack: Pack, size: u32) {
        let number = self.packs.len();
        self.packs.push((pack.id, size));
        self.blobs.extend(pack.blobs.into_iter().map(|entry| (entry, number)));
    }

    fn sort(&mut self) {
        // The stable sort is fast if few entries are new.
        self.blobs.order_by_key(|(entry, _)| entry.id.as_u32());
        self.blobs.shrink_to_fit();
        self.prefixes = self.blobs.iter().map(|(entry, _)| entry.id.as_u32()).collect();
    }

    fn copies(&self, kind: BlobType, id: Id) -> impl Iterator<Item = Blob> {
        let prefix = id.as_u32();
        let start = self.prefixes.partition_point(|it| *it < prefix);
        (self.blobs[start..].iter())
            .take_while(move |(it, _)| it.id.as_u32() == prefix)
            .filter(move |(it, _)| (it.id, it.kind) == (id, kind))
            .map(|&(entry, number)| Blob { pack: self.packs[number].0, entry })
    }
}

/// The packs on the target, which are listed after the first failure to read a blob.
struct Fallback {
    sizes: HashMap<Id, u32>,
    unlisted: Table,
}

pub(super) struct Index {
    pub store: Arc<Store>,
    pub cipher: Cipher,
    /// The index files that were loaded or skipped, sorted.
    files: Vec<Id>,
    listed: Table,
    /// Listed packs that are missing or have a wrong size. `None` until a backup needs it.
    broken_packs: Option<HashSet<Id>>,
    fallback: OnceLock<Result<Fallback>>,
}

impl Index {
    /// Returns a copy of a blob to which a new snapshot may refer.
    pub(super) fn reusable(&self, kind: BlobType, id: Id) -> Option<Blob> {
        self.listed
            .copies(kind, id)
            .find(|blob| self.broken_packs.iter().all(|it| !it.contains(&blob.pack)))
    }

    /// Returns the packs in which the index files list a blob.
    pub(super) fn listed_in(&self, kind: BlobType, id: Id) -> impl Iterator<Item = Id> {
        self.listed.copies(kind, id).map(|blob| blob.pack)
    }

    /// Returns the copy of a blob to read first.
    pub(super) fn locate(&self, kind: BlobType, id: Id) -> Result<Blob> {
        if let Some(blob) = self.listed.copies(kind, id).next() {
            return Ok(blob);
        }
        let found = self.fallback()?.unlisted.copies(kind, id).next();
        found.ok_or_else(|| EngineError::damaged(format!("no pack holds blob {id}")))
    }

    /// Returns all copies of a blob whose bytes exist on the target.
    pub(super) fn copies(&self, kind: BlobType, id: Id) -> Result<Vec<Blob>> {
        let Fallback { sizes, unlisted } = self.fallback()?;
        let exists =
            |it: &Blob| sizes.get(&it.pack).is_some_and(|size| it.entry.end() <= u64::from(*size));
        Ok(self.listed.copies(kind, id).chain(unlisted.copies(kind, id)).filter(exists).collect())
    }

    /// Returns the entries of a directory.
    pub(super) fn tree(&self, id: TreeId) -> Result<Vec<Node>> {
        let mut nodes = Vec::new();
        Fetcher::new(self)?.fetch(vec![(self.locate(BlobType::Tree, *id)?, ())], |json, ()| {
            let invalid = |_| EngineError::damaged(format!("tree {id} is invalid"));
            nodes = serde_json::from_slice::<Tree>(json?).map_err(invalid)?.nodes;
            Ok(())
        })?;
        Ok(nodes)
    }

    /// Reads the trees `pending` and all below them, and passes each used blob to `visit`.
    pub(super) fn walk(
        &self,
        mut pending: Vec<TreeId>,
        mut visit: impl FnMut(BlobType, Id) -> Result<()>,
    ) -> Result<()> {
        let mut seen = HashSet::new();
        while let Some(tree) = pending.pop() {
            visit(BlobType::Tree, *tree)?;
            for node in self.tree(tree)? {
                pending.extend(node.subtree.filter(|id| seen.insert(*id)));
                node.content.iter().flatten().try_for_each(|id| visit(BlobType::Data, **id))?;
            }
        }
        Ok(())
    }

    fn fallback(&self) -> Result<&Fallback> {
        let read = || {
            let (sizes, mut unlisted) = (self.store.pack_sizes()?, Table::default());
            let listed: HashSet<&Id> = self.listed.packs.iter().map(|(id, _)| id).collect();
            for (&id, &size) in sizes.iter().filter(|(id, _)| !listed.contains(id)) {
                if let Some(pack) = Pack::read(&self.store, &self.cipher, id, size)? {
                    unlisted.add(pack, size);
                }
            }
            unlisted.sort();
            Ok(Fallback { sizes, unlisted })
        };
        self.fallback.get_or_init(read).as_ref().map_err(Clone::clone)
    }
}

impl Repository {
    /// Returns an index that covers the known snapshots.
    pub(super) fn index_for_reading(&mut self) -> Result<Arc<Index>> {
        if let Some(index) = self.index.as_ref().filter(|_| self.is_index_current) {
            return Ok(Arc::clone(index));
        }
        let index = self.update_index()?;
        Ok(Arc::clone(self.index.insert(Arc::new(index))))
    }

    /// Returns the current index, which has been compared with the packs on the target.
    pub(super) fn index_for_writing(&mut self) -> Result<Arc<Index>> {
        let mut index = self.update_index()?;
        if index.broken_packs.is_none() {
            let sizes = self.store.pack_sizes()?;
            let broken = index.listed.packs.iter().filter(|(id, size)| sizes.get(id) != Some(size));
            index.broken_packs = Some(broken.map(|(id, _)| *id).collect());
        }
        self.is_index_current = false;
        Ok(Arc::clone(self.index.insert(Arc::new(index))))
    }

    /// Takes the index, and adds the new index files. Starts again if one was deleted.
    fn update_index(&mut self) -> Result<Index> {
        let files = self.store.ids(FileType::Index)?;
        let is_valid = |old: &Index| old.files.iter().all(|id| files.binary_search(id).is_ok());
        let mut index = match self.index.take().and_then(Arc::into_inner).filter(is_valid) {
            Some(old) => old,
            None => Index {
                store: Arc::clone(&self.store),
                cipher: Cipher::new(&self.master_key)?,
                files: Vec::new(),
                listed: Table::default(),
                broken_packs: None,
                fallback: OnceLock::new(),
            },
        };
        let new = files.iter().filter(|id| index.files.binary_search(id).is_err());
        let new = new.copied().map(IndexId::from).collect();
        let new = self.plain.stream_files_list::<IndexFile>(new);
        for file in new.map_err(|error| self.store.damage(&error))? {
            let file = self.store.unless_damaged(file)?;
            for pack in file.into_iter().flat_map(|(_, file)| file.packs) {
                let size = pack.pack_size();
                index.listed.add(pack.into(), size);
            }
        }
        index.listed.sort();
        self.is_index_current = true;
        Ok(Index { files, fallback: OnceLock::new(), ..index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_with_the_same_prefix_stay_distinct() {
        let id = |head, tail| Id::new(std::array::from_fn(|at| if at < 8 { head } else { tail }));
        let (data, tree, mut table) = (BlobType::Data, BlobType::Tree, Table::default());
        let blobs = [(data, 1, 1), (data, 2, 1), (data, 1, 2), (tree, 1, 1), (data, 1, 1)];
        for (offset, (kind, head, tail)) in (0..).zip(blobs) {
            let entry = Entry { offset, length: 1, uncompressed: None, kind, id: id(head, tail) };
            table.add(Pack { id: Id::default(), blobs: vec![entry] }, 1);
            table.sort();
        }
        let find = |kind, id| table.copies(kind, id).map(|it| it.entry.offset).collect::<Vec<_>>();
        assert_eq!(find(data, id(1, 1)), [0, 4]);
        assert_eq!(find(data, id(2, 1)), [1]);
        assert_eq!(find(data, id(1, 2)), [2]);
        assert_eq!(find(tree, id(1, 1)), [3]);
        assert!(find(data, id(1, 3)).is_empty());
    }
}
