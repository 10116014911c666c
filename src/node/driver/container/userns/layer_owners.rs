//! Finds the highest owner in an image layer. A container cannot change a file whose owner its
//! namespace lacks, and some images have files with the ID of their author's directory account.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

/// Caches the result on the layer's directory, which never changes.
const CACHE_XATTR: &str = "trusted.stead.highest_id";

/// Returns the highest user or group ID. Only the first call for a layer reads its directories.
pub(super) fn highest_id(layer: &Path) -> io::Result<u32> {
    let cached = xattr::get(layer, CACHE_XATTR).ok().flatten();
    if let Some(bytes) = cached.and_then(|bytes| <[u8; 4]>::try_from(bytes).ok()) {
        return Ok(u32::from_le_bytes(bytes));
    }
    let (mut highest, mut dirs) = (0_u32, vec![layer.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let meta = entry.metadata()?;
            highest = highest.max(meta.uid()).max(meta.gid());
            dirs.extend(meta.is_dir().then(|| entry.path()));
        }
    }
    // After a failure, the next start reads the layer again.
    xattr::set(layer, CACHE_XATTR, &highest.to_le_bytes()).unwrap_or_default();
    Ok(highest)
}
