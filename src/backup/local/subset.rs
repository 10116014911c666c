//! Measures some paths of a volume as a backup would count them.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_sys::tree::{Entry, Found};

/// The files at or below `paths`, apart from those at or below `without`. Both are relative to `root`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subset {
    pub root: PathBuf,
    pub paths: Vec<String>,
    pub without: Vec<String>,
}

impl Subset {
    /// Returns the total length of the files. Follows no symlink below the root. Blocks.
    pub(crate) fn size_bytes(mut self) -> io::Result<u64> {
        let (root, mut total) = (Entry::root(&self.root.canonicalize()?)?, 0_u64);
        for path in self.paths {
            let Found::Entry(top) = root.find(Path::new(&path))? else { continue };
            top.walk(&mut |below, entry| {
                let file = Path::new(&path).join(below);
                if entry.meta.is_file() && !self.without.iter().any(|it| file.starts_with(it)) {
                    total = total.saturating_add(entry.meta.len());
                }
                Ok(())
            })?;
            // The paths may overlap.
            self.without.push(path);
        }
        Ok(total)
    }
}
