//! Holds a volume's changes on the local disk from the pause until their upload.
//!
//! The files are unlinked, so a killed worker leaves nothing behind.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustic_core::Id;
use rustic_core::repofile::BlobType;
use stead_sys::fs::anonymous_file;
use stead_sys::sort::Order as _;

use super::packer::{Lane, Packer};
use super::parallel;
use crate::error::Result;
use crate::local::copier::check_space;
use crate::local::kernel;
use crate::lock;
use crate::repository::cipher::sha256;
use crate::repository::walk::unreadable;

/// A smaller file is read faster than its dirty pages are written back for a reflink.
const MIN_REFLINK_BYTES: u64 = 1 << 20;
/// Each reflink holds a descriptor.
const MAX_REFLINKS: usize = 512;

pub(super) struct Spool {
    dir: PathBuf,
    reflinks: AtomicUsize,
    chunks: Mutex<Chunks>,
}

#[derive(Default)]
struct Chunks {
    file: Option<File>,
    bytes: u64,
    /// Offsets and lengths.
    places: HashMap<Id, (u64, usize)>,
}

impl Spool {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), reflinks: 0.into(), chunks: Mutex::default() }
    }

    /// Returns a copy that shares the blocks of a large file, if the file system can create one.
    pub(super) fn reflink(&self, file: &File, size: u64) -> Option<File> {
        if size < MIN_REFLINK_BYTES || self.reflinks.fetch_add(1, Ordering::Relaxed) >= MAX_REFLINKS
        {
            return None;
        }
        anonymous_file(&self.dir).ok().filter(|copy| kernel::reflink(file, copy).is_ok())
    }

    /// Stores a chunk, unless that would leave too little disk space for the tasks.
    pub(super) fn add(&self, id: Id, content: &[u8]) -> io::Result<()> {
        let Chunks { file, bytes, places } = &mut *lock(&self.chunks);
        if places.contains_key(&id) {
            return Ok(());
        }
        check_space(&self.dir, content.len() as u64)?;
        let opened = file.take().map_or_else(|| anonymous_file(&self.dir), Ok)?;
        file.insert(opened).write_all_at(content, *bytes)?;
        places.insert(id, (*bytes, content.len()));
        *bytes += content.len() as u64;
        Ok(())
    }

    /// Uploads the chunks, frees their disk space, and returns their size.
    pub(super) fn upload(&self, packer: &Packer, lanes: &mut [Lane]) -> Result<u64> {
        let Chunks { file, bytes, places } = std::mem::take(&mut *lock(&self.chunks));
        let Some(file) = file else { return Ok(0) };
        let mut places = Vec::from_iter(places);
        places.order_by_key(|(_, place)| *place);
        packer.meter.start(bytes);
        parallel::map(lanes, places.into_iter(), |lane, (id, (offset, length))| {
            let mut content = vec![0; length];
            file.read_exact_at(&mut content, offset).map_err(|it| unreadable(&self.dir, &it))?;
            if sha256(&content) != id {
                return Err(unreadable(
                    &self.dir,
                    &io::Error::other("the disk returned other data"),
                ));
            }
            packer.meter.add(length as u64);
            packer.add(lane, BlobType::Data, id, &content)
        })?;
        Ok(bytes)
    }
}
