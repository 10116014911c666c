//! The digest of trees: their paths, types, hard links, attributes, sizes and contents.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use stead_sys::tree::{Attributes, Entry, InodeId, XattrPolicy};

use crate::blocks::{BLOCK_BYTES, Hashes, ZERO_HASH};
use crate::record::Record;

/// Hashes entries in the order of a walk.
#[derive(Debug, Default)]
pub(crate) struct Digest {
    hasher: blake3::Hasher,
    /// The first path of each inode with several links, in the current tree.
    links: HashMap<InodeId, PathBuf>,
}

impl Digest {
    /// Adds an entry. `content` is given for a regular file.
    pub(crate) fn add(
        &mut self,
        path: &Path,
        entry: &Entry,
        content: Option<&Hashes>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        if path.as_os_str().is_empty() {
            self.links.clear();
        }
        if let Some(existing) = self.links.get(&entry.id()) {
            Record::Link { path, existing }.encode(&mut bytes);
            self.hasher.update(&bytes);
            return Ok(());
        }
        if !entry.meta.is_dir() && entry.meta.nlink() > 1 {
            self.links.insert(entry.id(), path.to_owned());
        }
        Record::Create(path, entry.shape()?).encode(&mut bytes);
        // Reads change the access time, and some file systems store only seconds.
        let mut attributes = Attributes::of(entry, XattrPolicy::Portable)?;
        (attributes.accessed, attributes.modified.1) = ((0, 0), 0);
        Record::Attributes(path, attributes).encode(&mut bytes);
        if let Some(content) = content {
            Record::Open { path, size: entry.meta.len(), is_sparse: false }.encode(&mut bytes);
            for (block, hash) in content.iter().filter(|(_, hash)| **hash != ZERO_HASH) {
                Record::Write(block * BLOCK_BYTES, hash).encode(&mut bytes);
            }
        }
        self.hasher.update(&bytes);
        Ok(())
    }

    pub(crate) fn finish(&self) -> String {
        self.hasher.finalize().to_hex().to_string()
    }
}
