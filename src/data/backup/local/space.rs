//! Adds up the disk space that a restore needs on each file system, before it writes anything.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use stead_sys::file_system::FileSystem;
use stead_sys::quota;
use stead_trash::disk;

/// The planned bytes, by device. All methods block, and accept a path that does not exist yet.
#[derive(Debug, Default)]
pub struct Budget {
    planned: BTreeMap<u64, u64>,
    uses_reserve: bool,
}

impl Budget {
    /// Returns a budget that leaves no space for running tasks.
    pub fn without_reserve() -> Self {
        Self { uses_reserve: true, ..Self::default() }
    }

    /// Plans `bytes` more at `path`, unless they do not fit even if `evictable` bytes are freed.
    pub fn take(&mut self, path: &Path, bytes: u64, evictable: u64) -> io::Result<()> {
        let dir = path.ancestors().find(|it| it.is_dir()).unwrap_or(path);
        let planned = self.planned.entry(dir.metadata()?.dev()).or_default();
        let (total, disk) = (planned.saturating_add(bytes), FileSystem::of(dir)?);
        let (free, shortage) = (quota::space(dir)?.available, disk::shortage(dir, total)?);
        let shortage =
            if self.uses_reserve { shortage.min(total.saturating_sub(free)) } else { shortage };
        let shortage = shortage.saturating_sub(evictable);
        // These may compress the data, so only the download shows whether it fits.
        if shortage == 0 || matches!(disk.kind.as_str(), "btrfs" | "zfs") {
            *planned = total;
            return Ok(());
        }
        let text = format!(
            "not enough disk space on {disk}: {} MiB are needed{}, and {} MiB are free; hint: \
             free {} MiB more there",
            total.div_ceil(1 << 20),
            if total <= free { " beside a reserve for the running apps" } else { "" },
            free >> 20,
            shortage.div_ceil(1 << 20)
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }
}
