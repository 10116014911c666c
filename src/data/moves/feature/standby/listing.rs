//! Compares a read-only directory on two nodes, without reading its files.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::feature::journal::Item;

/// A larger directory is not compared, because each pass repeats the comparison.
const MAX_ENTRIES: usize = 1000;

/// Returns a digest of the names, sizes and modification times below `real`, which a copy
/// preserves, and the latest of those times. Blocks.
pub(crate) fn digest(item: &Item, real: &Path) -> Option<([u8; 32], i64)> {
    if item.is_written {
        return None;
    }
    let (mut dirs, mut entries) = (vec![PathBuf::new()], Vec::new());
    let mut modified = 0;
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(real.join(&dir)).ok()? {
            let entry = entry.ok().filter(|_| entries.len() < MAX_ENTRIES)?;
            let (path, meta) = (dir.join(entry.file_name()), entry.metadata().ok()?);
            dirs.extend(meta.is_dir().then(|| path.clone()));
            modified = modified.max(if meta.is_file() { meta.mtime() } else { 0 });
            entries.push((path, meta.is_file().then(|| (meta.len(), meta.modified().ok()))));
        }
    }
    entries.sort();
    Some((Sha256::digest(serde_json::to_vec(&entries).ok()?).into(), modified))
}
