//! Describes a copy to a sender, as the records that would create it with a hash for each block.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use stead_sys::tree::{InodeId, located};

use crate::blocks::{self, BLOCK_BYTES};
use crate::output::Output;
use crate::record::Record;
use crate::tree::open_root;

pub(super) fn list(root: &Path, output: &mut Output<'_>) -> io::Result<()> {
    let mut links: HashMap<InodeId, PathBuf> = HashMap::new();
    let walked = open_root(root)?.walk(&mut |path, entry| {
        if let Some(existing) = links.get(&entry.id()) {
            return output.push(&Record::Link { path, existing });
        }
        if !entry.meta.is_dir() && entry.meta.nlink() > 1 {
            links.insert(entry.id(), path.to_owned());
        }
        output.push(&Record::Create(path, entry.shape()?))?;
        if entry.meta.is_file() {
            let (file, size) = (entry.read()?, entry.meta.len());
            let present = blocks::present(&file, size)?;
            for (block, hash) in present.iter().zip(blocks::hash_all(&file, size, &present)?) {
                output.push(&Record::Write(block * BLOCK_BYTES, &hash))?;
            }
        }
        Ok(())
    });
    walked.map_err(|error| located(root, &error))
}
