//! Verifies every pack, moves the intact blobs of damaged packs to new ones, and corrects the index.

use std::collections::{HashMap, HashSet};

use rustic_core::repofile::IndexFile;
use rustic_core::{FileType, Id};

use crate::Repaired;
use crate::error::{EngineError, Result};
use crate::repository::Repository;
use crate::repository::cipher::{Cipher, sha256};
use crate::repository::pack::{Builder, Pack, write_index};

/// Number of packs in an index file that is built from their headers.
const PACKS_PER_INDEX: usize = 64;

struct Scan<'a> {
    repository: &'a Repository,
    cipher: Cipher,
    sizes: HashMap<Id, u32>,
    seen: HashSet<Id>,
    damaged: Vec<Id>,
}

impl Repository {
    pub(super) fn repair_packs(&self, repaired: &mut Repaired) -> Result<()> {
        let (files, sizes) = (self.store.ids(FileType::Index)?, self.store.pack_sizes()?);
        if sizes.is_empty() && !files.is_empty() {
            return Err(EngineError::damaged("all packs are missing").with_hint(
                "put its directory `data` back, or run `stead backup init` with a new target",
            ));
        }
        self.meter.start(sizes.values().copied().map(u64::from).sum());
        let (cipher, seen) = (Cipher::new(&self.master_key)?, HashSet::new());
        let mut scan = Scan { repository: self, cipher, sizes, seen, damaged: Vec::new() };
        let mut replaced = Vec::new();
        for id in files {
            let file = self.store.unless_damaged(self.plain.get_file::<IndexFile>(&id.into()))?;
            repaired.index_files += usize::from(file.is_none());
            if file.map_or(Ok(true), |file| scan.replace_if_wrong(file))? {
                replaced.push(id);
            }
        }
        repaired.unlisted_packs = scan.index_the_rest()?;
        repaired.packs = scan.damaged.len();
        replaced.iter().try_for_each(|id| self.store.delete(FileType::Index, id))?;
        scan.damaged.iter().try_for_each(|id| self.store.delete(FileType::Pack, id))
    }
}

impl Scan<'_> {
    /// Verifies the packs of an index file, and returns whether a new file replaces it. Packs that a
    /// prune has marked are left to [`Self::index_the_rest`]: they can hold a copy of a lost blob.
    fn replace_if_wrong(&mut self, file: IndexFile) -> Result<bool> {
        let (mut packs, mut is_wrong) = (Vec::new(), !file.packs_to_delete.is_empty());
        for pack in file.packs {
            let id = *pack.id;
            let intact = if self.seen.insert(id) { self.verify(pack.into())? } else { None };
            is_wrong |= intact.as_ref().is_none_or(|intact| intact.id != id);
            packs.extend(intact);
        }
        if is_wrong {
            write_index(&self.repository.store, &self.cipher, &packs)?;
        }
        Ok(is_wrong)
    }

    /// Adds the packs that no index file lists, and returns their number.
    fn index_the_rest(&mut self) -> Result<usize> {
        let (store, mut count) = (&self.repository.store, 0);
        let rest = self.sizes.iter().filter(|(id, _)| !self.seen.contains(id));
        let rest: Vec<(Id, u32)> = rest.map(|(id, size)| (*id, *size)).collect();
        for batch in rest.chunks(PACKS_PER_INDEX) {
            let mut packs = Vec::new();
            for &(id, size) in batch {
                if let Some(pack) = Pack::read(store, &self.cipher, id, size)? {
                    packs.extend(self.verify(pack)?);
                }
            }
            write_index(store, &self.cipher, &packs)?;
            count += packs.len();
        }
        Ok(count)
    }

    /// Returns the pack if it is intact, and otherwise a new one with its intact blobs.
    fn verify(&mut self, pack: Pack) -> Result<Option<Pack>> {
        let Repository { store, meter, .. } = self.repository;
        let mut data = store.whole_pack(&pack.id)?;
        meter.add(data.len() as u64);
        if sha256(&data) == pack.id {
            return Ok(Some(pack));
        }
        // A fault of one transfer must not cost data.
        data = store.whole_pack(&pack.id)?;
        if sha256(&data) == pack.id {
            return Ok(Some(pack));
        }
        self.damaged.push(pack.id);
        let mut builder = Builder::default();
        for blob in pack.blobs {
            let message = blob.within(&data, 0).filter(|it| self.cipher.decrypt(it).is_some());
            if let Some(message) = message {
                builder.add(blob.kind, blob.id, blob.uncompressed, message)?;
            }
        }
        builder.store(store, &self.cipher)
    }
}
