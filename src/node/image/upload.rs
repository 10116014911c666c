//! Receives an uploaded image archive.
//!
//! The data goes to an unlinked file (`O_TMPFILE`), so a failed client, connection or agent leaves
//! nothing behind.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use tokio::io::AsyncWriteExt as _;

use super::error::ImageError;

/// Disk space that an upload must leave free, because the agent's state is probably on the same
/// disk.
const RESERVED_DISK_BYTES: u64 = 512 << 20;
/// Bytes received between checks of the free disk space.
const DISK_CHECK_INTERVAL_BYTES: u64 = 16 << 20;

/// An archive upload in progress. Dropping it discards the data.
#[derive(Debug)]
pub struct Upload {
    file: tokio::fs::File,
    dir: PathBuf,
    length: u64,
    max_bytes: u64,
    next_disk_check: u64,
}

/// Creates an unlinked file in `dir`.
pub(crate) fn create_tmpfile(dir: &Path) -> io::Result<File> {
    let flags = OFlag::O_TMPFILE | OFlag::O_RDWR | OFlag::O_CLOEXEC;
    Ok(File::from(nix::fcntl::open(dir, flags, Mode::from_bits_truncate(0o600))?))
}

fn free(file: &tokio::fs::File) -> io::Result<u64> {
    let fs = nix::sys::statvfs::fstatvfs(file)?;
    Ok(fs.blocks_available().saturating_mul(fs.fragment_size()))
}

impl Upload {
    /// Starts an upload of at most `max_bytes` in `dir`.
    pub(crate) fn new(dir: PathBuf, max_bytes: u64) -> Result<Self, ImageError> {
        let file = create_tmpfile(&dir).map_err(|source| ImageError::Store {
            action: "create a file in",
            path: dir.clone(),
            source,
        })?;
        Ok(Self {
            file: tokio::fs::File::from_std(file),
            dir,
            length: 0,
            max_bytes,
            next_disk_check: 0,
        })
    }

    /// Appends `bytes`. Fails if the archive is too large or the disk is nearly full.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), ImageError> {
        self.length = self.length.saturating_add(bytes.len() as u64);
        if self.length > self.max_bytes {
            return Err(ImageError::TooLong { most: self.max_bytes });
        }
        if self.length >= self.next_disk_check {
            let free = free(&self.file).map_err(|source| self.failed(source))?;
            if free < RESERVED_DISK_BYTES.saturating_add(bytes.len() as u64) {
                return Err(ImageError::NoRoom {
                    path: self.dir.clone(),
                    free,
                    reserve: RESERVED_DISK_BYTES,
                });
            }
            self.next_disk_check =
                self.length + DISK_CHECK_INTERVAL_BYTES.min(free - RESERVED_DISK_BYTES);
        }
        let written = self.file.write_all(bytes).await;
        written.map_err(|source| self.failed(source))
    }

    fn failed(&self, source: io::Error) -> ImageError {
        ImageError::Store { action: "write an archive in", path: self.dir.clone(), source }
    }

    /// Flushes and returns the complete file.
    pub(crate) async fn finish(mut self) -> Result<File, ImageError> {
        self.file.flush().await.map_err(|source| self.failed(source))?;
        Ok(self.file.into_std().await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn upload_is_size_limited_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let count = || std::fs::read_dir(dir.path()).unwrap().count();
        let mut upload = Upload::new(dir.path().to_owned(), 8).unwrap();
        upload.write(b"1234").await.unwrap();
        assert_eq!(count(), 0);
        let error = upload.write(b"56789").await.unwrap_err();
        assert!(matches!(error, ImageError::TooLong { most: 8 }), "{error}");
        drop(upload);
        assert_eq!(count(), 0);
    }
}
