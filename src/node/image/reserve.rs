//! Stops unpacking before the disk is full, because the agent's state is probably on the same disk.

use std::cell::Cell;
use std::io;
use std::os::fd::AsFd;

/// Disk space that unpacking leaves free, or half of a smaller file system.
const RESERVED_BYTES: u64 = 256 << 20;
/// Inodes that unpacking leaves free.
const RESERVED_INODES: u64 = 1024;
/// A smaller file system cannot hold the agent's state, so it has no reserve.
const MIN_FILE_SYSTEM_BYTES: u64 = 16 << 20;
/// Maximum number of bytes written between two checks.
const CHECK_INTERVAL_BYTES: u64 = 16 << 20;
/// Disk space charged for an inode, whatever its size.
pub(crate) const INODE_BYTES: u64 = 4096;

/// A write would use reserved disk space. Passed inside an `io::Error`.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("not enough disk space: {free} bytes are free, of which {reserve} are reserved")]
pub(crate) struct ReserveReached {
    pub(crate) free: u64,
    pub(crate) reserve: u64,
}

impl ReserveReached {
    /// Finds this error among the causes of `error`.
    pub(crate) fn find(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        std::iter::successors(Some(error), |error| error.source())
            .find_map(|error| error.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref().copied())
    }
}

/// Checks the free space on behalf of one writer.
#[derive(Debug, Default)]
pub(crate) struct DiskReserve {
    /// Bytes that can be written before the next check.
    credit: Cell<u64>,
}

impl DiskReserve {
    /// Fails if writing `bytes` to the file system of `file` would use the reserve.
    pub(crate) fn charge(&self, file: impl AsFd, bytes: u64) -> io::Result<()> {
        if let Some(credit) = self.credit.get().checked_sub(bytes) {
            self.credit.set(credit);
            return Ok(());
        }
        let fs = nix::sys::statvfs::fstatvfs(file)?;
        let size = fs.blocks().saturating_mul(fs.fragment_size());
        if size < MIN_FILE_SYSTEM_BYTES {
            self.credit.set(CHECK_INTERVAL_BYTES);
            return Ok(());
        }
        let free = fs.blocks_available().saturating_mul(fs.fragment_size());
        let reserve = RESERVED_BYTES.min(size / 2);
        let full = io::ErrorKind::StorageFull;
        let Some(mut spare) = free.checked_sub(reserve.saturating_add(bytes)) else {
            return Err(io::Error::new(full, ReserveReached { free, reserve }));
        };
        // Btrfs has no inode limit and reports 0.
        if fs.files() > 0 {
            let Some(inodes) = fs.files_available().checked_sub(RESERVED_INODES) else {
                let text = format!("fewer than {RESERVED_INODES} inodes are free");
                return Err(io::Error::new(full, text));
            };
            spare = spare.min(inodes.saturating_mul(INODE_BYTES));
        }
        // Other layers are unpacked concurrently, so take only a part of the spare space.
        self.credit.set(CHECK_INTERVAL_BYTES.min(spare / 4));
        Ok(())
    }
}
